//! The `quorate` binary: a runtime, and the command in it.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use quorate_cli::cli::Invocation;

/// A request is read, evaluated and answered on different threads: memory goes from one to another all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MIN_THREADS: usize = 4;
/// The stack size of the runtime's threads. Their deepest work is an edge's explanation for its audit log, which takes up to 6 MiB;
/// deeply nested checks run on other threads. Untouched stack costs no memory.
const STACK_BYTES: usize = 8 << 20;
/// For what still runs when the command is done.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    quorate_runtime::startup::prepare_process();
    let invocation = match Invocation::parse(std::env::args_os()) {
        Ok(invocation) => invocation,
        Err(code) => return code,
    };
    // Some of these threads may wait for the disk: on a small machine, too, others must go on meanwhile. Raft has its own.
    let threads = quorate_runtime::config::usable_cpus().max(MIN_THREADS);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    runtime.enable_all().worker_threads(threads).thread_stack_size(STACK_BYTES);
    let runtime = match runtime.build() {
        Ok(runtime) => runtime,
        Err(error) => {
            // Where standard error is closed there is nobody to tell.
            let _ = writeln!(std::io::stderr(), "error: cannot start threads: {error}");
            return ExitCode::FAILURE;
        }
    };
    let code = invocation.run(&runtime);
    // The databases must be closed before the process ends: the end of a C++ program takes its locks apart, and a thread
    // that still uses them would crash. But nothing that never returns may hold up the end for ever.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    code
}
