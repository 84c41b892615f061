//! Parses and formats a comma-separated list of zookies, which demands a state at least as fresh as each of them.
//!
//! Invariant: no part of a list is ignored. An empty or damaged part makes the whole list invalid. Builds that do not
//! support lists refuse them too, since no single token has a comma.

use std::fmt;

use quorate_core::model::{Error, ErrorCode, limits};

use crate::{Zookie, ZookieError};

const SEPARATOR: char = ',';
/// About half of the bytes that the headers of a request may have.
const OLDER_IN_HEADER: usize = 200;

/// What one or more tokens demand.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZookieList {
    /// The newest zookie of each log. Indexes of different logs do not compare.
    newest: Vec<Zookie>,
    /// The others. They demand no fresher state, but a failback may have discarded the change that one of them names.
    older: Vec<Zookie>,
    /// One of the tokens of SpiceDB, which all mean full consistency.
    of_spicedb: Option<String>,
}

impl ZookieList {
    /// Reads a token, or several with commas between them.
    pub fn decode(text: &str) -> Result<Self, Error> {
        let is_several = text.contains(SEPARATOR);
        let mut list = Self { newest: Vec::new(), older: Vec::new(), of_spicedb: None };
        for (index, token) in text.split(SEPARATOR).enumerate() {
            if index == limits::ZOOKIES_PER_REQUEST {
                let message = format!("there are more than {index} zookies; send each once, or ask about less");
                return Err(Error::new(ErrorCode::InvalidZookie, message));
            }
            // Lists in HTTP's headers may have blanks.
            let token = if is_several { token.trim_matches([' ', '\t']) } else { token };
            match Zookie::decode(token) {
                Ok(zookie) => list.add(zookie),
                Err(ZookieError::OfSpicedb) => list.of_spicedb = Some(token.to_owned()),
                Err(error) if is_several => {
                    return Err(Error::new(
                        ErrorCode::InvalidZookie,
                        format!("zookie {} of the list: {error}", index + 1),
                    ));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(list)
    }

    /// Refuses a list where one exact state is meant.
    pub fn refuse_several(text: &str) -> Result<(), Error> {
        const MESSAGE: &str = "several zookies name no exact state; send one, or use at_least_as_fresh";
        if text.contains(SEPARATOR) { Err(Error::new(ErrorCode::InvalidZookie, MESSAGE)) } else { Ok(()) }
    }

    fn add(&mut self, zookie: Zookie) {
        match self.newest.iter_mut().find(|known| (known.lineage, known.shard) == (zookie.lineage, zookie.shard)) {
            Some(known) if known.revision < zookie.revision => self.older.push(std::mem::replace(known, zookie)),
            Some(known) if known.revision > zookie.revision => self.older.push(zookie),
            Some(_) => {}
            None => self.newest.push(zookie),
        }
    }

    /// What both lists demand.
    pub(crate) fn join(mut self, other: Self) -> Self {
        other.all().for_each(|zookie| self.add(zookie));
        Self { newest: self.newest, older: self.older, of_spicedb: self.of_spicedb.or(other.of_spicedb) }
    }

    /// Every zookie, also those that a newer one of the same log follows.
    pub fn all(&self) -> impl Iterator<Item = Zookie> {
        self.newest.iter().chain(&self.older).copied()
    }

    /// The value of a header that passes the list on. It has the older zookies too, unless they are too many for a header.
    pub(crate) fn to_header(&self) -> String {
        let older = self.older.iter().filter(|_| self.older.len() <= OLDER_IN_HEADER).map(Zookie::encode);
        std::iter::once(self.to_string()).chain(older).collect::<Vec<_>>().join(",")
    }

    /// The newest zookie of each log.
    pub fn newest(&self) -> &[Zookie] {
        &self.newest
    }

    pub fn has_token_of_spicedb(&self) -> bool {
        self.of_spicedb.is_some()
    }

    /// The zookie that demands as much as all of them, if there is one.
    pub fn sole(&self) -> Option<Zookie> {
        match (self.newest.as_slice(), &self.of_spicedb) {
            ([sole], None) => Some(*sole),
            (_, _) => None,
        }
    }
}

/// The shortest value with the same demand.
impl fmt::Display for ZookieList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tokens: Vec<String> = self.newest.iter().map(Zookie::encode).chain(self.of_spicedb.clone()).collect();
        f.write_str(&tokens.join(","))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use quorate_core::model::{Lineage, Revision, StoreId};

    use super::*;

    const OF_SPICEDB: &str = "GhUKEzE2OTM1NDA5NDAzNzMwNDU3Mjc=";

    fn zookie((lineage, index, store): (u64, u64, u32)) -> Zookie {
        Zookie { lineage: Lineage(lineage), shard: 0, revision: Revision::new(index), store: StoreId::new(store) }
    }

    #[test]
    fn one_bad_part_refuses_the_list() {
        let good = zookie((1, 5, 1)).encode();
        let most = vec![good.as_str(); limits::ZOOKIES_PER_REQUEST].join(",");
        assert_eq!(ZookieList::decode(&most).expect("within the limit").to_string(), good);
        for (text, expected) in [
            (format!("{good},"), "zookie 2 of the list"),
            (format!(",{good}"), "zookie 1 of the list"),
            (format!("{good},{},{good}", &good[1..]), "zookie 2 of the list"),
            (format!("{good} {good}"), "not a Quorate zookie"),
            (format!("{most},{good}"), "more than 1000 zookies"),
        ] {
            let error = ZookieList::decode(&text).expect_err(&text);
            assert!(error.code == ErrorCode::InvalidZookie && error.message.contains(expected), "{error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_list_demands_what_each_part_does_and_is_no_zookie(
            parts in prop::collection::vec(prop::option::weighted(0.9, (1..4_u64, 0..50_u64, 1..4_u32)), 2..8),
            separator in ", ?",
        ) {
            let token = |part: &Option<_>| part.map_or(OF_SPICEDB.to_owned(), |part| zookie(part).encode());
            let text = parts.iter().map(token).collect::<Vec<_>>().join(&separator);
            // That is how builds without lists read it. They refuse this error, and only this one means full consistency.
            prop_assert_eq!(Zookie::decode(&text), Err(ZookieError::NotAZookie));
            let zookies: Vec<Zookie> = parts.iter().flatten().copied().map(zookie).collect();
            let list = ZookieList::decode(&text).unwrap();
            for list in [ZookieList::decode(&list.to_string()).unwrap(), list] {
                prop_assert_eq!(list.has_token_of_spicedb(), parts.contains(&None));
                prop_assert!(list.newest().iter().all(|newest| zookies.contains(newest)));
                for part in &zookies {
                    let covers = |newest: &Zookie| newest.lineage == part.lineage && newest.revision >= part.revision;
                    prop_assert!(list.newest().iter().any(covers));
                    prop_assert!(list.sole().is_none_or(|sole| covers(&sole) && !parts.contains(&None)));
                }
            }
        }
    }
}
