//! The guide has the steps of an enrollment as the command and the console print them.

use std::fs;
use std::path::Path;

use expect_test::expect_file;
use muster_views::enrollment::{AgentSetup, FIRST_STEP_NUMBER};

const START: &str = "<!-- generated from src/views/enrollment.rs -->\n";
const END: &str = "<!-- end of the generated steps -->\n";

#[test]
fn the_guide_has_the_printed_steps_of_an_enrollment() {
    let setup = AgentSetup {
        cluster: "payroll",
        server: "grpcs://muster.example:443",
        issuer: "https://muster.example/dex",
        has_private_ca: true,
    };
    let mut steps = String::new();
    for (number, step) in (FIRST_STEP_NUMBER..).zip(setup.steps()) {
        let item = format!("{number}. {}", step.explanation);
        steps.extend(["\n", item.as_str(), "\n\n```text\n", step.to_paste.as_str(), "\n```\n"]);
    }

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/guides/management.md");
    let guide = fs::read_to_string(&path).unwrap();
    let (before, rest) = guide.split_once(START).unwrap();
    let (_, after) = rest.split_once(END).unwrap();
    expect_file![path].assert_eq(&format!("{before}{START}{steps}\n{END}{after}"));
}
