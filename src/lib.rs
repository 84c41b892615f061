//! The command line of Quorate, an authorization cluster. Its commands are clients like any other, but for those that run a
//! node or work on the directory of one.

pub mod cli;
