//! The types that each version of the protocols can decode, as `golden/types.txt` records them.

use std::collections::BTreeMap;
use std::fs;
use std::sync::LazyLock;

use folkmoot_proto::handshake::Version;

use super::declarations::{Declaration, last_segment};
use super::tokens::{Token, Tokens, fields, words};
use crate::samples::golden_path;

pub(super) const TYPES: &str = "types.txt";

/// The first release of each version. For a new version, enter the number of the next release. The version
/// counts as released unless the changelog calls that release "unreleased".
const FIRST_RELEASES: [&str; Version::ALL.len()] = [
    "6c3d24b", "6c3d24b", "c9ed6cbd", "52391498", "88c3e5c3", "0.1.3",
];

pub(super) fn is_released(version: Version) -> bool {
    static CHANGELOG: LazyLock<String> = LazyLock::new(|| {
        fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../CHANGELOG.md")).unwrap()
    });
    let release = FIRST_RELEASES[version.number() as usize - 1];
    let heading = format!("## {release}, unreleased");
    !CHANGELOG.lines().any(|line| line == heading)
}

/// Returns the lines of [`TYPES`]: each declaration, with the first version that has it in this form.
pub(super) fn recorded() -> Vec<(Version, Declaration)> {
    let text = fs::read_to_string(golden_path(TYPES)).unwrap();
    let each = text.lines().map(|line| {
        let (version, declaration) = line.split_once(' ').unwrap();
        let version = Version::from_number(version.parse().unwrap()).unwrap();
        let tokens = Vec::from_iter(Tokens::new(declaration));
        (version, Declaration::from_tokens(&tokens))
    });
    each.collect()
}

/// The declarations that a program of one version has.
pub(super) struct Protocol(pub(super) BTreeMap<String, Declaration>);

/// The structs and variants in a value, as a program of one version would decode it.
#[derive(Default)]
pub(super) struct Contents {
    pub(super) known: Vec<String>,
    /// The variants and structs that the program lacks, or has with other fields. Their fields are not read.
    pub(super) unknown: Vec<String>,
}

impl Protocol {
    pub(super) fn new(recorded: &[(Version, Declaration)], version: Version) -> Self {
        let mut lines = Vec::from_iter(recorded.iter().filter(|(first, _)| *first <= version));
        // A later form of a declaration replaces the earlier one.
        lines.sort_by_key(|(first, _)| *first);
        let named = lines.iter().map(|(_, it)| (it.name.clone(), it.clone()));
        Self(named.collect())
    }

    /// Returns the contents of a value of the type `name`, from its `Debug` text.
    pub(super) fn contents(&self, name: &str, value: &str) -> Contents {
        let mut contents = Contents::default();
        self.read(&Vec::from_iter(Tokens::new(value)), &[name], &mut contents);
        contents
    }

    /// Reads values that have some of the `types`. The text names a variant without its enum, so only the
    /// type of its field tells, for example, the three variants `NoLeader` apart.
    fn read(&self, tokens: &[Token], types: &[&str], contents: &mut Contents) {
        let mut tokens = tokens.iter().peekable();
        while let Some(token) = tokens.next() {
            match token {
                Token::Group(_, inner) => self.read(inner, types, contents),
                Token::Word(word) if word.starts_with(char::is_uppercase) => {
                    let body = tokens.next_if(|next| matches!(next, Token::Group(..)));
                    self.read_named(word, body, types, contents);
                }
                Token::Word(_) | Token::Sign(_) => {}
            }
        }
    }

    fn read_named(
        &self,
        word: &str,
        body: Option<&Token>,
        types: &[&str],
        contents: &mut Contents,
    ) {
        let inner = match body {
            Some(Token::Group(_, inner)) => inner.as_slice(),
            _ => &[],
        };
        match word {
            "None" if types.contains(&"Option") => return,
            "Some" | "Ok" => return self.read(inner, types, contents),
            // The type of the error is the last one. The other type can have a variant of the same name.
            "Err" => return self.read(inner, &types[types.len() - 1..], contents),
            _ => {}
        }
        let candidates = types.iter().map(|name| match last_segment(name) == word {
            true => (*name).to_owned(),
            false => format!("{name}::{word}"),
        });
        let mut declared = candidates.filter_map(|name| self.0.get(&name));
        let Some(declaration) = declared.next() else {
            return self.read_undeclared(word, types, contents);
        };
        match (&declaration.body, body) {
            (Some(Token::Group('{', declared)), Some(Token::Group('{', _))) => {
                let (declared, values) = (fields(declared), fields(inner));
                if !declared
                    .iter()
                    .map(|it| it.0)
                    .eq(values.iter().map(|it| it.0))
                {
                    return contents.unknown.push(declaration.name.clone());
                }
                contents.known.push(declaration.name.clone());
                for ((_, types), (_, value)) in declared.into_iter().zip(values) {
                    self.read(value, &words(types), contents);
                }
            }
            _ => {
                contents.known.push(declaration.name.clone());
                self.read(inner, &declaration.mentions(), contents);
            }
        }
    }

    fn read_undeclared(&self, word: &str, types: &[&str], contents: &mut Contents) {
        let is_enum = |name: &&&str| {
            let prefix = format!("{name}::");
            let next = self.0.range(prefix.clone()..).next();
            next.is_some_and(|(variant, _)| variant.starts_with(&prefix))
        };
        match (types.iter().find(is_enum), types) {
            // An id, such as `Zxid(7)`, has no declaration. Neither has a frame of a later version.
            (None, [frame]) if contents.known.is_empty() => {
                contents.unknown.push((*frame).to_owned())
            }
            _ if types.contains(&word) => {}
            (Some(name), _) => contents.unknown.push(format!("{name}::{word}")),
            (None, _) => contents.unknown.push(word.to_owned()),
        }
    }
}
