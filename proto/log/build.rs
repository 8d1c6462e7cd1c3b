use muster_proto_generate::{Result, builder, compile};

/// Messages with secrets. `lib.rs` implements `Debug` for them.
const SECRET: &[&str] = &[".muster.log.v1.License"];

fn main() -> Result {
    // The box keeps each command in memory small.
    let builder = builder(SECRET).bytes(".").boxed(".muster.log.v1.IssueCode.session");
    let builder = builder.message_attribute(".muster.log.v1.Protection", "#[derive(Eq)]");
    compile(builder, &["muster/log"], &[])
}
