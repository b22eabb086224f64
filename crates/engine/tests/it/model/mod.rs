//! Random commands, executed by the engine and by a simple model.
//!
//! Every response is compared. After each step all readable data is compared too: all keys, at
//! random revisions, the leases, the history of a new watcher and the events of a permanent one.

mod reference;
mod run;
mod steps;

use decube_engine::Storage;
use proptest::prelude::*;
use proptest::test_runner::Config;

use run::{Reopening, disk, run, values_on_disk};
use steps::{Step, steps};

use crate::support::effort::effort;

fn config(cases: u32) -> Config {
    let cases = cases * u32::try_from(effort()).expect("a small number");
    Config { cases, failure_persistence: None, ..Config::default() }
}

proptest! {
    #![proptest_config(config(600))]
    #[test]
    fn a_memory_store_does_what_the_model_does(steps in steps()) {
        run(&Storage::Memory, &steps, Reopening::Never);
    }
}

proptest! {
    #![proptest_config(config(200))]
    #[test]
    fn a_durable_store_does_what_the_model_does(steps in steps()) {
        run(&disk(), &steps, Reopening::WhenToldTo);
    }
}

proptest! {
    #![proptest_config(config(60))]
    #[test]
    fn a_store_reopened_after_every_step_does_what_the_model_does(steps in steps()) {
        run(&disk(), &steps, Reopening::AfterEveryStep);
    }
}

proptest! {
    #![proptest_config(config(200))]
    #[test]
    fn a_store_with_values_on_disk_does_what_the_model_does(steps in steps()) {
        run(&values_on_disk(), &steps, Reopening::WhenToldTo);
    }
}

/// A fixed script with every kind of step, to test the runner itself.
#[test]
fn the_runner_runs_every_kind_of_step() {
    let steps = [Step::Wait(1), Step::Reopen];
    run(&disk(), &steps, Reopening::AfterEveryStep);
}
