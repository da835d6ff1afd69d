//! Reads the types of frames from the crate's source, so that nobody has to list them.
//!
//! It starts at the types that `frame.rs` names, and follows their fields. If it cannot find the type of a
//! field, it panics, and so cannot overlook one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::tokens::{Token, Tokens, to_text, words};

/// The types of other crates. They contain nothing but their parameters.
const FOREIGN: [&str; 7] = [
    "BTreeMap", "Box", "Bytes", "Option", "Result", "String", "Vec",
];

/// The types that rkyv encodes as another type, without a derived encoding of their own.
const ALIASES: [(&str, &str); 2] = [
    ("Identities", "Vec<Identity>"),
    ("Reply", "Result<Outcome, Refusal>"),
];

/// The modules that repeat names of other modules. Such a type is called `MODULE::NAME`.
const NAMESPACES: [&str; 3] = ["released", "txn", "zookeeper"];

/// A struct, or one variant of an enum.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Declaration {
    /// `STRUCT`, or `ENUM::VARIANT`.
    pub(super) name: String,
    /// The number that stands for a variant in a frame.
    pub(super) tag: Option<u8>,
    /// The fields with their brackets, if there are any.
    pub(super) body: Option<Token>,
}

impl Declaration {
    /// Returns the declaration as `NAME = TAG BODY`.
    pub(super) fn to_line(&self) -> String {
        let tag = self.tag.map(|tag| format!("= {tag}"));
        let body = self.body.clone().map(|body| to_text(&[body]));
        let parts = [Some(self.name.clone()), tag, body];
        Vec::from_iter(parts.into_iter().flatten()).join(" ")
    }

    /// Reads a line of [`Self::to_line`], or a struct or variant as the source has it.
    pub(super) fn from_tokens(tokens: &[Token]) -> Self {
        let Some(Token::Word(name)) = tokens.first() else {
            panic!("{tokens:?} declares nothing");
        };
        let tag = tokens.windows(2).find_map(|pair| match pair {
            [Token::Sign('='), Token::Word(tag)] => Some(tag.parse().unwrap()),
            _ => None,
        });
        let body = tokens.iter().find(|it| matches!(it, Token::Group(..)));
        Self {
            name: name.clone(),
            tag,
            body: body.cloned(),
        }
    }

    /// Returns `struct STRUCT`, or `enum ENUM`.
    pub(super) fn head(&self) -> String {
        match self.name.rsplit_once("::").filter(|_| self.tag.is_some()) {
            Some((name, _)) => format!("enum {}", last_segment(name)),
            None => format!("struct {}", last_segment(&self.name)),
        }
    }

    /// Returns the words of the body, which include the names of the types of its fields.
    pub(super) fn mentions(&self) -> Vec<&str> {
        words(self.body.as_slice())
    }
}

/// Returns the declarations of all types that a frame can contain, at any depth.
pub(super) fn in_source() -> Vec<Declaration> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let types = archived_types(&source);
    let ids = macro_declared_ids(&fs::read_to_string(source.join("ids.rs")).unwrap());
    let frames = fs::read_to_string(source.join("frame.rs")).unwrap();
    let frames = Vec::from_iter(Tokens::new(&frames));
    let is_frame = |word: &&str| word.starts_with("client::") || word.starts_with("peer::");
    let roots = words(&frames).into_iter().filter(is_frame);
    let mut pending = Vec::from_iter(roots.map(|path| last_segment(path).to_owned()));

    let mut found = BTreeMap::new();
    while let Some(name) = pending.pop() {
        let is_leaf = FOREIGN.contains(&name.as_str()) || ids.contains(&name);
        if is_leaf || found.contains_key(&name) {
            continue;
        }
        let Some(declarations) = types.get(&name) else {
            panic!("a frame contains {name}, but no type of this name derives rkyv::Archive");
        };
        let mut declarations = declarations.clone();
        for declaration in &mut declarations {
            let body = declaration.body.take();
            declaration.body = body.and_then(|it| resolve(it, &types).pop());
            let is_type = |word: &&str| last_segment(word).starts_with(char::is_uppercase);
            let mentioned = declaration.mentions().into_iter().filter(is_type);
            let mentioned = mentioned.filter(|word| !word.starts_with("rkyv::"));
            pending.extend(mentioned.map(str::to_owned));
        }
        found.insert(name, declarations);
    }
    found.into_values().flatten().collect()
}

pub(super) fn last_segment(path: &str) -> &str {
    path.rsplit("::").next().unwrap()
}

/// The declarations of each type, by its name.
type Types = BTreeMap<String, Vec<Declaration>>;

fn archived_types(source: &Path) -> Types {
    let mut types = Types::new();
    // The namespaces come last, so that the other types keep their plain names.
    let namespace = |file: &Path| {
        let module = file.strip_prefix(source).unwrap().with_extension("");
        let is_in = |name: &&str| module.iter().any(|part| part == *name);
        NAMESPACES.into_iter().find(is_in)
    };
    let mut files = files_below(source);
    files.sort_by_key(|file| namespace(file));
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let derives = text.match_indices("#[derive(");
        let declared = Vec::from_iter(derives.filter_map(|(at, _)| archived_type(&text[at..])));
        let mut qualified = BTreeMap::new();
        for (_, name, _) in &declared {
            if let Some(namespace) = namespace(&file).filter(|_| types.contains_key(name)) {
                qualified.insert(name.clone(), format!("{namespace}::{name}"));
            }
        }
        for (keyword, name, body) in declared {
            let name = qualified.get(&name).cloned().unwrap_or(name);
            let mut declarations = match keyword.as_str() {
                "enum" => variants(&name, body),
                _ => vec![Declaration::from_tokens(&[Token::Word(name.clone()), body])],
            };
            for body in declarations.iter_mut().filter_map(|it| it.body.as_mut()) {
                qualify(body, &qualified);
            }
            let other = types.insert(name.clone(), declarations);
            assert!(other.is_none(), "two archived types are called {name}");
        }
    }
    types
}

/// Replaces the plain names by which a file refers to its own types.
fn qualify(token: &mut Token, qualified: &BTreeMap<String, String>) {
    match token {
        Token::Group(_, inner) => inner.iter_mut().for_each(|it| qualify(it, qualified)),
        Token::Word(word) => {
            if let Some(name) = qualified.get(word.as_str()) {
                word.clone_from(name);
            }
        }
        Token::Sign(_) => {}
    }
}

fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let each = entries.map(|entry| entry.unwrap().path());
    let each = each.flat_map(|path| match path.is_dir() {
        true => files_below(&path),
        false => vec![path],
    });
    each.collect()
}

/// Returns the keyword, name and body of the type whose `derive` begins the text, if rkyv encodes it.
fn archived_type(text: &str) -> Option<(String, String, Token)> {
    let mut tokens = Tokens::new(text);
    let derived = [tokens.nth(1)?];
    let mut derived = words(&derived).into_iter();
    derived.find(|word| last_segment(word) == "Archive")?;
    let keyword = tokens.find_map(|token| match token {
        Token::Word(word) if word == "struct" || word == "enum" => Some(word),
        _ => None,
    })?;
    // In the definition of a macro, `$` follows instead of a name.
    let Token::Word(name) = tokens.next()? else {
        return None;
    };
    let body = without_decoration(tokens.next()?);
    matches!(body, Token::Group(..)).then_some((keyword, name, body))
}

/// Removes `pub`, and the attributes that do not concern rkyv.
fn without_decoration(token: Token) -> Token {
    let Token::Group(bracket, inner) = token else {
        return token;
    };
    let mut kept = Vec::new();
    let mut inner = inner.into_iter().peekable();
    while let Some(token) = inner.next() {
        match token {
            Token::Sign('#') => {
                let attribute = Vec::from_iter(inner.next());
                if words(&attribute).first() == Some(&"rkyv") {
                    kept.push(token);
                    kept.extend(attribute);
                }
            }
            Token::Word(word) if word == "pub" => {
                let is_scope = |scope: &[Token]| matches!(words(scope)[..], ["crate" | "super"]);
                inner.next_if(|it| matches!(it, Token::Group('(', scope) if is_scope(scope)));
            }
            other => kept.push(without_decoration(other)),
        }
    }
    Token::Group(bracket, kept)
}

fn variants(name: &str, body: Token) -> Vec<Declaration> {
    let Token::Group(_, body) = body else {
        panic!("{name} has no variants");
    };
    let mut variants: Vec<Declaration> = Vec::new();
    let written = body.split(|token| *token == Token::Sign(','));
    for tokens in written.filter(|tokens| !tokens.is_empty()) {
        let mut variant = Declaration::from_tokens(tokens);
        let next_tag = variants.last().and_then(|last| last.tag).map(|it| it + 1);
        variant.tag = variant.tag.or(next_tag).or(Some(0));
        variant.name = format!("{name}::{}", variant.name);
        variants.push(variant);
    }
    variants.sort_by_key(|variant| variant.tag);
    variants
}

/// Returns the names of the numbers and hashes that the macros of `ids.rs` declare.
fn macro_declared_ids(text: &str) -> BTreeSet<String> {
    let tokens = Vec::from_iter(Tokens::new(text));
    let names = tokens.windows(2).filter_map(|pair| match pair {
        [Token::Sign('!'), Token::Group('(', arguments)] => {
            words(arguments).first().map(|name| (*name).to_owned())
        }
        _ => None,
    });
    names.collect()
}

/// Replaces paths and aliases by the names of their types.
fn resolve(token: Token, types: &Types) -> Vec<Token> {
    match token {
        Token::Group(bracket, inner) => {
            let inner = inner.into_iter().flat_map(|token| resolve(token, types));
            vec![Token::Group(bracket, inner.collect())]
        }
        Token::Word(path) if !path.starts_with("rkyv::") => {
            let name = last_segment(&path);
            if let Some((_, meaning)) = ALIASES.iter().find(|(alias, _)| *alias == name) {
                return Tokens::new(meaning).collect();
            }
            let qualified = path.trim_start_matches("crate::");
            let is_in_namespace = types.contains_key(qualified);
            let name = if is_in_namespace { qualified } else { name };
            vec![Token::Word(name.to_owned())]
        }
        other => vec![other],
    }
}
