# Only defaults.
{}
