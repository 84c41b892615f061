//! SCRAM-SHA-256 as PostgreSQL uses it (RFC 5802 and 7677): proves a password without sending it.
//!
//! The crate `postgres-protocol` is not used, since it refuses a server whose `scram_iterations` is above 100,000.

use std::borrow::Cow;
use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};

pub(super) const MECHANISM: &str = "SCRAM-SHA-256";
pub(super) const BOUND_MECHANISM: &str = "SCRAM-SHA-256-PLUS";

/// The most rounds that a server may ask for; PostgreSQL's default is 4,096.
const MAX_ROUNDS: u32 = 1_000_000;
const BYTES: usize = digest::SHA256_OUTPUT_LEN;

pub(super) struct Scram {
    nonce: String,
    /// The [`certificate_hash`] to which the login is bound, so that nobody can relay it.
    binding: Option<Vec<u8>>,
}

/// The channel binding `tls-server-end-point` (RFC 5929): a certificate's hash, by the function that its signature uses.
pub(super) fn certificate_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    Some(digest::digest(quorate_io::signature_digest(certificate)?, certificate).as_ref().to_vec())
}

/// Verifies the server's proof: a signature of the exchange, which needs the password, too.
pub(super) struct Expected {
    key: hmac::Key,
    message: String,
}

impl Scram {
    pub(super) fn new(binding: Option<Vec<u8>>) -> Self {
        Self { binding, ..Self::with_nonce(STANDARD.encode(rand::random::<[u8; 18]>())) }
    }

    fn with_nonce(nonce: String) -> Self {
        Self { nonce, binding: None }
    }

    fn header(&self) -> &'static str {
        if self.binding.is_some() { "p=tls-server-end-point,," } else { "n,," }
    }

    /// Without a user name: PostgreSQL knows it from the start of the connection.
    fn client_first_message_bare(&self) -> String {
        format!("n=,r={}", self.nonce)
    }

    pub(super) fn first(&self) -> String {
        format!("{}{}", self.header(), self.client_first_message_bare())
    }

    /// The response to `challenge`, which proves the password.
    pub(super) fn answer(&self, password: &str, challenge: &str) -> Result<(String, Expected), &'static str> {
        let field = |name: &str| challenge.split(',').find_map(|field| field.strip_prefix(name));
        let nonce = field("r=").filter(|nonce| nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce));
        let nonce = nonce.ok_or("the server answers to another login")?;
        let salt = field("s=").and_then(|salt| STANDARD.decode(salt).ok()).ok_or("the server sent no salt")?;
        let rounds: Option<u32> =
            field("i=").and_then(|rounds| rounds.parse().ok()).filter(|count| *count <= MAX_ROUNDS);
        let rounds = rounds.and_then(NonZeroU32::new).ok_or("the server asks for too many rounds, or none")?;

        let password = prepared(password);
        let mut salted = [0; BYTES];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &mut salted);
        let salted = hmac::Key::new(hmac::HMAC_SHA256, &salted);
        let client_key = hmac::sign(&salted, b"Client Key");
        let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
        let channel = [self.header().as_bytes(), self.binding.as_deref().unwrap_or_default()].concat();
        let unproved = format!("c={},r={nonce}", STANDARD.encode(channel));
        let message = format!("{},{challenge},{unproved}", self.client_first_message_bare());
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, stored_key.as_ref()), message.as_bytes());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, sign)| key ^ sign).collect();
        let server_key = hmac::sign(&salted, b"Server Key");
        let key = hmac::Key::new(hmac::HMAC_SHA256, server_key.as_ref());
        Ok((format!("{unproved},p={}", STANDARD.encode(proof)), Expected { key, message }))
    }
}

/// The password in the form in which the server has stored it (SASLprep, RFC 4013): the same however an accent was
/// typed. Like the server, leaves a password unchanged if SASLprep refuses it.
fn prepared(password: &str) -> Cow<'_, str> {
    stringprep::saslprep(password).unwrap_or(Cow::Borrowed(password))
}

impl Expected {
    /// Whether the server knows the password as well.
    pub(super) fn is_proved_by(&self, last: &str) -> bool {
        let signature =
            last.split(',').find_map(|field| field.strip_prefix("v=")).and_then(|v| STANDARD.decode(v).ok());
        signature.is_some_and(|signature| hmac::verify(&self.key, self.message.as_bytes(), &signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange of RFC 7677, section 3, except for the user name, which PostgreSQL ignores.
    #[test]
    fn the_proof_is_that_of_an_independent_calculation() {
        let scram = Scram::with_nonce("rOprNGfwEbeRWgbNEkqO".to_owned());
        assert_eq!(scram.first(), "n,,n=,r=rOprNGfwEbeRWgbNEkqO");
        let challenge = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (answer, expected) = scram.answer("pencil", challenge).expect("valid");
        assert!(answer.starts_with("c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p="), "{answer}");
        assert!(answer.ends_with("qvT2SWdEH5Q06albL+hjSYuUhCG7VndFyzIb7CK4n9k="), "{answer}");
        assert!(expected.is_proved_by("v=3HO6Qt1M4MKJrmlKaoOqLAI0/0TV0HZe7J9H3MBtSOg="));
        assert!(!expected.is_proved_by("v=AAAA") && !expected.is_proved_by("e=other-error"));
    }

    #[test]
    fn a_password_is_the_same_however_it_is_typed() {
        // The last one has a character that no prepared text may have.
        for (typed, expected) in [
            ("secret", "secret"),
            ("cafe\u{301}", "caf\u{e9}"),
            ("I\u{ad}X", "IX"),
            ("\u{2168}", "IX"),
            ("a\u{a0}b", "a b"),
            ("a\u{7}", "a\u{7}"),
        ] {
            assert_eq!(prepared(typed), expected, "{typed:?}");
        }
    }

    #[test]
    fn a_server_may_ask_for_many_more_rounds_than_the_default() {
        assert!(Scram::with_nonce("abc".to_owned()).answer("p", "r=abcd,s=QQ==,i=600000").is_ok());
    }

    #[test]
    fn a_malformed_challenge_is_refused() {
        let scram = Scram::with_nonce("abc".to_owned());
        for challenge in [
            "",
            "r=xyzabc,s=QQ==,i=1",
            "r=abc,s=QQ==,i=1",
            "r=abcd,s=!,i=1",
            "r=abcd,s=QQ==,i=0",
            "r=abcd,s=QQ==,i=9999999999",
        ] {
            assert!(scram.answer("p", challenge).is_err(), "{challenge}");
        }
    }
}
