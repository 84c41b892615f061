//! The `quorate` binary: a runtime, and the command in it.

use std::io::Write;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;

use quorate_cli::cli::Invocation;

/// A request is read, evaluated and answered on different threads: memory goes from one to another all the time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const MIN_THREADS: usize = 4;
/// The stack size of the runtime's threads. Their deepest work is an edge's explanation for its audit log, which takes about 6 MiB;
/// deeply nested checks run on other threads. Untouched stack costs no memory.
const STACK_BYTES: usize = 8 << 20;
/// For what still runs when the command is done.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// With these, the allocators of our code and of RocksDB keep little freed memory. By default, they keep enough during an
/// import to get a small node killed.
const FRUGAL_ALLOCATORS: [(&str, &str); 2] = [("MIMALLOC_PURGE_DELAY", "10"), ("MALLOC_ARENA_MAX", "2")];

/// Allocators read their settings before `main`, so the program begins again, in the same process, with those that are missing.
fn restart_with_frugal_allocators() {
    let missing: Vec<_> = FRUGAL_ALLOCATORS.into_iter().filter(|(name, _)| std::env::var_os(name).is_none()).collect();
    let mut arguments = std::env::args_os();
    // The loader removes the second from the environment of a program with capabilities, which must not begin again for ever.
    if missing.first() == FRUGAL_ALLOCATORS.first()
        && let (Ok(program), Some(name)) = (std::env::current_exe(), arguments.next())
    {
        // If that fails, the program works as it is.
        let _ = Command::new(program).arg0(name).args(arguments).envs(missing).exec();
    }
}

fn main() -> ExitCode {
    if quorate_runtime::config::is_memory_scarce() {
        restart_with_frugal_allocators();
    }
    let invocation = match Invocation::parse(std::env::args_os()) {
        Ok(invocation) => invocation,
        Err(code) => return code,
    };
    // Some of these threads may wait for the disk: on a small machine, too, others must go on meanwhile. Raft has its own.
    let threads = std::thread::available_parallelism().map_or(MIN_THREADS, |cores| cores.get().max(MIN_THREADS));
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
