//! Starts the stand-in for a TiKV cluster, `tools/peers/tikv`.
//!
//! Tests that need it are ignored by default, because it needs Go. `make test-integration`
//! runs them.
#![allow(dead_code, reason = "each test program uses a part")]

pub(crate) mod postgres;

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use decube_key_value::{Tikv, TikvOptions};

/// A running stand-in. It ends with its standard input.
pub(crate) struct StandIn {
    pub(crate) address: String,
    control: Mutex<(ChildStdin, BufReader<ChildStdout>)>,
    program: Mutex<Child>,
}

impl StandIn {
    pub(crate) fn start() -> Self {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tools/peers/bin/tikv");
        assert!(
            program.exists(),
            "the stand-in for TiKV is missing: install Go, then `make peers`"
        );
        let mut program = Command::new(program)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("the stand-in starts");
        let input = program.stdin.take().expect("it is piped");
        let mut output = BufReader::new(program.stdout.take().expect("it is piped"));
        let mut address = String::new();
        output.read_line(&mut address).expect("it prints its address");
        let address = address.trim().to_owned();
        Self { address, control: Mutex::new((input, output)), program: Mutex::new(program) }
    }

    /// A client with this time limit for each operation.
    pub(crate) fn client(&self, timeout: Duration) -> Tikv {
        Tikv::new(TikvOptions { endpoints: vec![self.address.clone()], tls: None, timeout })
    }

    /// Executes a command of the stand-in; see its `control.go`.
    pub(crate) fn control(&self, command: &str) -> String {
        let (input, output) = &mut *self.control.lock().expect("no test panicked here");
        writeln!(input, "{command}").expect("it takes commands");
        let mut response = String::new();
        output.read_line(&mut response).expect("it answers");
        assert!(!response.starts_with("error") && !response.is_empty(), "{command}: {response}");
        response.trim().to_owned()
    }
}

/// A key as the commands of the stand-in name it.
pub(crate) fn hex(key: &str) -> String {
    key.bytes().fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

impl Drop for StandIn {
    fn drop(&mut self) {
        let program = self.program.get_mut().expect("no test panicked here");
        drop(program.kill());
        drop(program.wait());
    }
}
