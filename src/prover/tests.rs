//! Tests the schema prover against a brute-force search that shares nothing with the prover's encoding.
//!
//! [`generator`] and [`changes`] make schemas, changed copies and claims. [`search`] tries [`worlds`] (small data sets)
//! on them with a fast [`circuit`], and the core's evaluator confirms what it finds ([`reference`]). [`trial`] compares
//! that with the verdicts.

mod changes;
mod circuit;
mod dependencies;
mod generator;
mod hand_made;
mod mutants;
mod random;
mod real_schemas;
mod reference;
mod search;
mod text;
mod trial;
mod worlds;
