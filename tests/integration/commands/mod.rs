//! The command line and the JSON gateway, as people use them.

mod cli;
mod copies;
mod dev;
mod files;
mod gateway;
mod import;
mod migrate;
mod refusals;
mod restrictions;
mod startup;
mod terminal_output;
mod test_runners;
mod unusable_input;
mod watch_command;
