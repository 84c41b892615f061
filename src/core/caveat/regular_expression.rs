//! Translates the regular expressions of caveats from the syntax of RE2, as Go reads it, to that of the `regex` crate,
//! with the same meaning. Refuses syntax that only one of the two has. Compiles the result, within limits of size.

use regex::{Regex, RegexBuilder};

/// The highest count of a repetition, with the counts of nested repetitions multiplied.
const MAX_REPEAT: u32 = 1000;

/// The names of classes that are written as `[:name:]` inside brackets.
const NAMED_CLASSES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct", "space", "upper", "word",
    "xdigit",
];

/// A pattern in the syntax of the `regex` crate.
pub(super) struct TranslatedPattern {
    pub(super) text: String,
    /// Its length with all repetitions written out: the number of states that a match can be in at once.
    pub(super) positions: u64,
}

/// Translates `text` to the syntax of the `regex` crate.
pub(super) fn rewrite(text: &str) -> Result<TranslatedPattern, String> {
    Rewriter { rest: text, out: String::new(), groups: vec![Group::default()] }.rewrite()
}

/// The last written part, which decides whether a repetition may follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum LastPart {
    #[default]
    Nothing,
    Atom,
    /// A repetition; one `?` after it makes it lazy.
    Repetition,
    LazyRepetition,
}

/// The size of a part of the pattern with its repetitions written out.
#[derive(Debug, Clone, Copy, Default)]
struct Extent {
    /// The number of places in the pattern at which a match can be.
    positions: u64,
    /// The largest product of nested counts in it.
    repeats: u32,
}

impl Extent {
    const ATOM: Self = Self { positions: 1, repeats: 1 };
}

/// An open group, or the whole pattern.
#[derive(Debug, Default)]
struct Group {
    before: Extent,
    last: Extent,
    state: LastPart,
}

impl Group {
    fn put(&mut self, extent: Extent, state: LastPart) {
        self.before = self.extent();
        (self.last, self.state) = (extent, state);
    }

    fn extent(&self) -> Extent {
        Extent {
            positions: self.before.positions.saturating_add(self.last.positions),
            repeats: self.before.repeats.max(self.last.repeats),
        }
    }
}

/// `{2}`, `{2,}` or `{2,3}`.
#[derive(Debug, Clone, Copy)]
struct Count {
    length: usize,
    low: u32,
    high: Option<u32>,
}

struct Rewriter<'t> {
    rest: &'t str,
    out: String,
    /// The whole pattern, followed by the open groups inside it, the innermost last.
    groups: Vec<Group>,
}

impl Rewriter<'_> {
    fn rewrite(mut self) -> Result<TranslatedPattern, String> {
        while let Some(next) = self.rest.chars().next() {
            match next {
                '\\' => self.escape()?,
                '[' => self.class()?,
                '(' => self.open()?,
                ')' => self.close()?,
                '|' => {
                    self.copy(1);
                    self.group().put(Extent::default(), LastPart::Nothing);
                }
                '*' | '+' | '?' => {
                    let state = self.after_repetition()?;
                    self.copy(1);
                    self.group().state = state;
                }
                '{' => match self.count()? {
                    Some(count) => self.repeat(count)?,
                    None => self.literal(next), // Braces that count nothing are themselves.
                },
                '^' | '$' | '.' => {
                    self.copy(1);
                    self.atom();
                }
                _ => self.literal(next),
            }
        }
        let positions = self.group().extent().positions;
        if self.groups.len() > 1 {
            return Err("a group in the pattern is never closed".to_owned());
        }
        Ok(TranslatedPattern { text: self.out, positions })
    }

    fn group(&mut self) -> &mut Group {
        self.groups.last_mut().expect("the whole pattern is never closed")
    }

    fn atom(&mut self) {
        self.group().put(Extent::ATOM, LastPart::Atom);
    }

    /// Copies `length` bytes unchanged.
    fn copy(&mut self, length: usize) {
        let (taken, rest) = self.rest.split_at(length);
        self.out.push_str(taken);
        self.rest = rest;
    }

    fn skip(&mut self, length: usize) {
        self.rest = &self.rest[length..];
    }

    /// A character that stands for itself.
    fn literal(&mut self, c: char) {
        self.skip(c.len_utf8());
        self.write(c);
        self.atom();
    }

    /// Writes a literal character. ASCII marks are written as numeric escapes, since some have a meaning in the crate
    /// where RE2 gives them none.
    fn write(&mut self, c: char) {
        if c.is_ascii() && !c.is_ascii_alphanumeric() {
            self.out.push_str(&format!("\\x{{{:x}}}", u32::from(c)));
        } else {
            self.out.push(c);
        }
    }

    /// The state after a repetition at this position. Fails if what is before it cannot be repeated.
    fn after_repetition(&mut self) -> Result<LastPart, String> {
        let is_mark = self.rest.starts_with('?');
        match self.group().state {
            LastPart::Atom => Ok(LastPart::Repetition),
            LastPart::Repetition if is_mark => Ok(LastPart::LazyRepetition),
            LastPart::Nothing => Err("a repetition in the pattern has nothing to repeat".to_owned()),
            LastPart::Repetition | LastPart::LazyRepetition => {
                Err("a repetition in the pattern repeats another".to_owned())
            }
        }
    }

    fn repeat(&mut self, Count { length, low, high }: Count) -> Result<(), String> {
        let state = self.after_repetition()?;
        self.copy(length);
        let times = high.unwrap_or(low);
        let Extent { positions, repeats } = self.group().last;
        let repeats = match high {
            Some(0) => 1,
            Some(_) | None => repeats.saturating_mul(times.max(1)),
        };
        if repeats > MAX_REPEAT {
            return Err(too_often());
        }
        let positions = positions.saturating_mul(u64::from(times.max(1)));
        self.group().last = Extent { positions, repeats };
        self.group().state = state;
        Ok(())
    }

    /// The count at this position. A number with a leading zero is not a count.
    fn count(&self) -> Result<Option<Count>, String> {
        let Some(end) = self.rest.find('}') else { return Ok(None) };
        let inner = &self.rest[1..end];
        let (low, high) = inner.split_once(',').unwrap_or((inner, inner));
        let is_number = |text: &str| {
            !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) && (text == "0" || !text.starts_with('0'))
        };
        if !is_number(low) || !(high.is_empty() || is_number(high)) {
            return Ok(None);
        }
        let number = |text: &str| text.parse::<u32>().ok().filter(|n| *n <= MAX_REPEAT).ok_or_else(too_often);
        let high = if high.is_empty() { None } else { Some(number(high)?) };
        Ok(Some(Count { length: end + 1, low: number(low)?, high }))
    }

    /// The start of a group: a plain one, a named one, or one with the flags i, m, s and U. Groups do not capture,
    /// since nothing reads what they matched.
    fn open(&mut self) -> Result<(), String> {
        let Some(flags) = self.rest.strip_prefix("(?") else {
            self.skip(1);
            return self.enter("(?:");
        };
        if let Some(named) = flags.strip_prefix("P<").or_else(|| flags.strip_prefix('<')) {
            let name = named.split_once('>').map_or("", |(name, _)| name);
            if name.is_empty() || !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_') {
                return Err("a group in the pattern has an invalid name, or looks behind".to_owned());
            }
            self.skip(self.rest.len() - named.len() + name.len() + 1);
            return self.enter("(?:");
        }
        let length = flags.bytes().take_while(|b| b"imsU-".contains(b)).count();
        let flags = &flags[..length];
        match self.rest.as_bytes().get(length + 2) {
            Some(b')') if length > 0 => {
                self.copy(length + 3);
                self.group().put(Extent::default(), LastPart::Nothing);
                Ok(())
            }
            Some(b':') => {
                self.skip(length + 3);
                self.enter(&format!("(?{flags}:"))
            }
            _ => Err("the pattern has an unsupported kind of group: groups can have a name or the flags i, m, s and U"
                .to_owned()),
        }
    }

    fn enter(&mut self, opening: &str) -> Result<(), String> {
        self.out.push_str(opening);
        self.groups.push(Group::default());
        Ok(())
    }

    fn close(&mut self) -> Result<(), String> {
        self.copy(1);
        let extent = match self.groups.pop() {
            Some(closed) if !self.groups.is_empty() => closed.extent(),
            _ => return Err("the pattern closes a group that was never opened".to_owned()),
        };
        let repeats = extent.repeats.max(1);
        self.group().put(Extent { repeats, ..extent }, LastPart::Atom);
        Ok(())
    }

    /// An escape outside of a class.
    fn escape(&mut self) -> Result<(), String> {
        if let Some(quoted) = self.rest.strip_prefix("\\Q") {
            let (literal, rest) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            self.rest = rest;
            for c in literal.chars() {
                self.write(c);
                self.atom();
            }
            return Ok(());
        }
        match self.escaped()? {
            'b' => self.replace("(?-u:\\b)"),
            'B' => self.replace("(?-u:\\B)"),
            'A' | 'z' => self.copy(2),
            letter => {
                if let Some(set) = set(letter) {
                    self.replace(&format!("[{set}]"));
                } else if matches!(letter, 'p' | 'P') {
                    self.unicode_class()?;
                } else {
                    let c = self.character()?;
                    self.write(c);
                }
            }
        }
        self.atom();
        Ok(())
    }

    /// The character after the backslash at this position.
    fn escaped(&self) -> Result<char, String> {
        self.rest[1..].chars().next().ok_or_else(|| "the pattern ends with a backslash".to_owned())
    }

    /// Replaces an escape of two bytes.
    fn replace(&mut self, by: &str) {
        self.out.push_str(by);
        self.skip(2);
    }

    /// `\pL`, `\p{Greek}`, `\P{^Lu}`.
    fn unicode_class(&mut self) -> Result<(), String> {
        let refused = || "the pattern has an unknown character class".to_owned();
        let mut negated = self.rest.starts_with("\\P");
        let named = &self.rest[2..];
        let (name, length) = match named.strip_prefix('{') {
            Some(braced) => braced.split_once('}').map(|(name, _)| (name, name.len() + 2)).ok_or_else(refused)?,
            None => (named.get(..1).ok_or_else(refused)?, 1),
        };
        let plain = name.strip_prefix('^').unwrap_or(name);
        negated ^= plain.len() < name.len();
        if plain.is_empty() || !plain.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b' ' | b'-')) {
            return Err(refused());
        }
        let letter = if negated { 'P' } else { 'p' };
        self.out.push_str(&format!("\\{letter}{{{plain}}}"));
        self.skip(2 + length);
        Ok(())
    }

    /// Reads one character, escaped or not.
    fn character(&mut self) -> Result<char, String> {
        let refused = || "the pattern has an unknown escape".to_owned();
        let next = self.rest.chars().next().ok_or("the pattern lacks a ]")?;
        if next != '\\' {
            self.skip(next.len_utf8());
            return Ok(next);
        }
        let letter = self.escaped()?;
        let plain = match letter {
            'a' => '\u{7}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            'x' => return self.hexadecimal(),
            '0'..='7' => return self.octal(),
            _ if letter.is_ascii() && !letter.is_ascii_alphanumeric() => letter,
            _ => return Err(refused()),
        };
        self.skip(2);
        Ok(plain)
    }

    /// `\x41` or `\x{263a}`.
    fn hexadecimal(&mut self) -> Result<char, String> {
        let refused = || "the pattern has an invalid hexadecimal escape".to_owned();
        let digits = &self.rest[2..];
        let (digits, length) = match digits.strip_prefix('{') {
            Some(braced) => braced.split_once('}').map(|(digits, _)| (digits, digits.len() + 2)).ok_or_else(refused)?,
            None => (digits.get(..2).ok_or_else(refused)?, 2),
        };
        let is_number = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_hexdigit());
        let significant = digits.trim_start_matches('0');
        let code = if significant.is_empty() { Some(0) } else { u32::from_str_radix(significant, 16).ok() };
        let code = code.filter(|_| is_number).and_then(char::from_u32).ok_or_else(refused)?;
        self.skip(2 + length);
        Ok(code)
    }

    /// `\123`, and `\0` with up to two more digits: a character by its number.
    fn octal(&mut self) -> Result<char, String> {
        let digits = self.rest[1..].bytes().take(3).take_while(|b| (b'0'..=b'7').contains(b)).count();
        let digits = &self.rest[1..=digits];
        if !digits.starts_with('0') && digits.len() < 2 {
            return Err("a pattern cannot refer back to a group".to_owned());
        }
        let code = u32::from_str_radix(digits, 8).ok().and_then(char::from_u32);
        self.skip(1 + digits.len());
        code.ok_or_else(|| "the pattern has an invalid octal escape".to_owned())
    }

    /// A class in brackets: characters, ranges of them, and named classes.
    fn class(&mut self) -> Result<(), String> {
        self.copy(1);
        if self.rest.starts_with('^') {
            self.copy(1);
        }
        let mut is_first = true;
        while is_first || !self.rest.starts_with(']') {
            is_first = false;
            self.class_item()?;
        }
        self.copy(1);
        self.atom();
        Ok(())
    }

    fn class_item(&mut self) -> Result<(), String> {
        if let Some(named) = self.rest.strip_prefix("[:")
            && let Some(length) = named.find(":]")
        {
            let name = &named[..length];
            if !NAMED_CLASSES.contains(&name.strip_prefix('^').unwrap_or(name)) {
                return Err("the pattern has an unknown character class".to_owned());
            }
            self.copy("[:".len() + length + ":]".len());
            return Ok(());
        }
        if self.rest.starts_with('\\') {
            let letter = self.escaped()?;
            if let Some(set) = set(letter) {
                self.replace(&format!("[{set}]"));
                return Ok(());
            }
            if matches!(letter, 'p' | 'P') {
                return self.unicode_class();
            }
        }
        let low = self.character()?;
        self.write(low);
        if self.rest.starts_with('-') && !self.rest.starts_with("-]") {
            self.copy(1);
            let high = self.character()?;
            self.write(high);
        }
        Ok(())
    }
}

/// The members of a class that a letter names. They are ASCII only, unlike those of the crate.
fn set(letter: char) -> Option<&'static str> {
    Some(match letter {
        'd' => "0-9",
        'D' => "^0-9",
        'w' => "0-9A-Za-z_",
        'W' => "^0-9A-Za-z_",
        's' => "\\t\\n\\f\\r ",
        'S' => "^\\t\\n\\f\\r ",
        _ => return None,
    })
}

fn too_often() -> String {
    format!("a pattern may repeat at most {MAX_REPEAT} times, with nested repetitions multiplied")
}

// Compiled patterns. Like RE2, the `regex` crate guarantees that the time of a match is linear in the text for every
// pattern. The factor depends on the pattern, and so does the cost of a match.

const MAX_PATTERN_BYTES: usize = 4096;
/// The most memory for the lazily built automaton of one match.
const MATCHER_BYTES: usize = 1 << 20;
/// The first size limit that is tried for a program. Larger ones follow, so that the size is known roughly.
const SMALLEST_PROGRAM_BYTES: usize = 1 << 16;
const PROGRAM_GROWTH: usize = 4;

#[derive(Debug)]
pub(super) struct Pattern {
    regex: Regex,
    positions: u64,
    program_bytes: usize,
}

impl Pattern {
    /// The largest program of a constant pattern, which is compiled once.
    pub(super) const MAX_CONSTANT_BYTES: usize = 1 << 24;
    /// The largest program of a pattern that is computed and compiled during an evaluation.
    pub(super) const MAX_COMPUTED_BYTES: usize = 1 << 20;

    /// Compiles `text`, unless its program is larger than `max_program_bytes`.
    pub(super) fn compile(text: &str, max_program_bytes: usize) -> Result<Self, String> {
        if text.len() > MAX_PATTERN_BYTES {
            return Err(format!("a pattern may have at most {MAX_PATTERN_BYTES} bytes"));
        }
        let TranslatedPattern { text: rewritten, positions } = rewrite(text)?;
        let shown = || text.chars().take(80).collect::<String>();
        let mut program_bytes = SMALLEST_PROGRAM_BYTES;
        loop {
            let built = RegexBuilder::new(&rewritten).size_limit(program_bytes).dfa_size_limit(MATCHER_BYTES).build();
            match built {
                Ok(regex) => return Ok(Self { regex, positions, program_bytes }),
                Err(regex::Error::CompiledTooBig(_)) if program_bytes < max_program_bytes => {
                    program_bytes *= PROGRAM_GROWTH;
                }
                Err(regex::Error::CompiledTooBig(_)) => return Err(format!("the pattern {:?} is too large", shown())),
                Err(_) => return Err(format!("{:?} is not a valid pattern", shown())),
            }
        }
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(text)
    }

    /// The memory of the program, roughly.
    pub(super) fn program_bytes(&self) -> usize {
        self.program_bytes
    }

    /// The cost in steps of a match against a text of so many bytes.
    pub(super) fn cost(&self, text_bytes: usize) -> u64 {
        (text_bytes as u64).saturating_mul(1 + self.positions / 8).saturating_add(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(text: &str) -> Result<Pattern, String> {
        Pattern::compile(text, Pattern::MAX_CONSTANT_BYTES)
    }

    /// Texts that a pattern matches, and texts that it does not.
    const MEANINGS: [(&str, &[&str], &[&str]); 42] = [
        ("^a+$", &["a", "aa"], &["", "b", "a\n"]),
        ("^\\w$", &["a", "_", "9"], &["é", "-"]),
        ("^\\d$", &["1"], &["\u{661}"]),
        ("^[\\d\\-x]$", &["1", "-", "x"], &["y"]),
        ("^[^\\W]$", &["a"], &["é", "-"]),
        ("^[\\W]$", &["é", "-"], &["a"]),
        ("^\\s$", &[" ", "\t"], &["\u{b}", "\u{a0}"]),
        ("^[a&&b]$", &["a", "&", "b"], &["c"]),
        ("^[[a]$", &["[", "a"], &["b"]),
        ("^[]a]$", &["]", "a"], &["b"]),
        ("^[[:]$", &["[", ":"], &["]", "a"]),
        ("^[[:alpha:]_]+$", &["aB_"], &["1"]),
        ("^\\Qa.b\\E$", &["a.b"], &["axb"]),
        ("(?i)^é$", &["É"], &["e"]),
        ("^(?P<x>a|b){2,3}?$", &["ab", "aba"], &["a", "abab"]),
        ("^a{,2}$", &["a{,2}"], &["aa"]),
        ("\\bfoo\\b", &["a foo b", "éfoo"], &["xfoo"]),
        ("^\\101\\x42\\x{43}\\<$", &["ABC<"], &["ABC"]),
        ("^.$", &["é"], &["\n", ""]),
        ("^\\p{Lu}$", &["A", "É"], &["a", "1"]),
        ("^\\p{L}+$", &["aé"], &["", "1"]),
        ("^\\pN{2}$", &["12"], &["1"]),
        ("^\\p{Greek}\\P{^Latin}$", &["βa"], &["ββ", "aa"]),
        ("^\\p{^L}$", &["1"], &["a"]),
        ("^[\\p{Lu}\\x{61}-\\x{63}\\PL]$", &["A", "b", "1"], &["d"]),
        ("^\\x{41}+\\x{42}{2}\\x{263a}\\x{10FFFF}?$", &["ABB☺", "AAABB☺\u{10ffff}"], &["ABB"]),
        ("^\\x{0000000041}$", &["A"], &["a"]),
        ("a{01}", &["a{01}"], &["a", "aa"]),
        ("^a{1,02}{0}$", &["a{1,02"], &["a", "a{1,02}"]),
        ("^(a{2}){0}$", &[""], &["aa"]),
        ("^(?<n>a)(?P<n>b)(?P<1x>c)$", &["abc"], &["ab"]),
        ("^\\ \\_#$", &[" _#"], &["_#"]),
        ("^a\\Q\\E+$", &["aa"], &[""]),
        ("^\\Qab\\E+$", &["abb"], &["abab"]),
        ("^[+--]$", &["+", ",", "-"], &["."]),
        ("^[--a]$", &["-", "A", "a"], &["b", "+"]),
        ("^[a-]$", &["a", "-"], &["b"]),
        ("^[\\d-z]$", &["1", "-", "z"], &["a"]),
        ("^[:alpha:]$", &[":", "a", "p"], &["b"]),
        ("^\\pL{1,100}$", &["aé"], &["", "1"]),
        ("^[\\pL\\pN ]{1,200}$", &["a 1é"], &["", "-"]),
        ("^a(?i)b|c$", &["ab", "aB", "C"], &["Ab"]),
    ];

    #[test]
    fn patterns_mean_what_they_mean_in_re2() {
        for (pattern, matched, unmatched) in MEANINGS {
            let compiled = compile(pattern).unwrap_or_else(|why| panic!("{pattern}: {why}"));
            matched.iter().for_each(|text| assert!(compiled.is_match(text), "{pattern} should match {text:?}"));
            unmatched.iter().for_each(|text| assert!(!compiled.is_match(text), "{pattern} should not match {text:?}"));
        }
    }

    #[test]
    fn patterns_that_re2_rejects_are_refused() {
        let bad = [
            "(",
            ")",
            "[",
            "[]",
            "a**",
            "a++",
            "a???",
            "*a",
            "a{1001}",
            "a{1,2}{3}",
            "(?x) a",
            "(?=a)",
            "(?<=a)",
            "(?!a)",
            "\\1",
            "\\h",
            "\\K",
            "\\",
            "(?u)a",
            "[b-a]",
            "[a--b]",
            "\\p{Nothing}",
            "\\p{}",
            "\\p{Lu",
            "\\p{sc=Latin}",
            "\\p",
            "\\x{110000}",
            "\\x{}",
            "\\x{ 41}",
            "\\x4",
            "(a{100}){11}",
            "(a{0,1000}){2}",
            "((((a{10}){10}){10}){10})",
            "((a{1000}){1000}){0}",
            "(?P<n.x>a)",
            "(?P<>a)",
            "[a-\\d]",
            "[[:foo:]]",
            "[[:alpha:]",
            "[z-[:alpha:]]",
            "(?i-)a",
            "a{2,1}",
        ];
        for pattern in bad {
            assert!(compile(pattern).is_err(), "{pattern}");
        }
        assert!(compile(&"a".repeat(MAX_PATTERN_BYTES + 1)).is_err());
        assert!(compile("((\\pL{1000}){1000}){1000}").is_err());
    }

    #[test]
    fn large_patterns_cost_more_steps_or_are_refused() {
        assert!(Pattern::compile("^[\\pL\\pN ]{1,200}$", Pattern::MAX_COMPUTED_BYTES).is_err());
        let plain = compile("^ab$").unwrap();
        let repeated = compile("((a{10}){10}){10}|(b{500}){2}").unwrap();
        assert!(plain.cost(100) < 200, "{}", plain.cost(100));
        assert!(repeated.cost(100) > 20_000, "{}", repeated.cost(100));
        assert_eq!(plain.program_bytes(), SMALLEST_PROGRAM_BYTES);
        assert!(compile("\\pL{64}").unwrap().program_bytes() > Pattern::MAX_COMPUTED_BYTES);
    }
}
