//! Splits a declaration, or the `Debug` text of a value, into words and groups. Both have the same brackets.

use std::iter::Peekable;
use std::str::Chars;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    /// A name, a path or a number.
    Word(String),
    /// A character that is no bracket.
    Sign(char),
    /// The opening bracket, and the tokens up to the closing one. `<` is only a sign.
    Group(char, Vec<Token>),
}

/// The tokens of a text up to the first unmatched bracket, without comments and string literals.
pub(super) struct Tokens<'a>(Peekable<Chars<'a>>);

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self(text.chars().peekable())
    }

    fn skip_string(&mut self) {
        while let Some(char) = self.0.next().filter(|char| *char != '"') {
            if char == '\\' {
                self.0.next();
            }
        }
    }

    fn word(&mut self, first: char) -> String {
        let mut word = first.to_string();
        loop {
            if let Some(char) = self.0.next_if(|char| is_in_word(*char)) {
                word.push(char);
            } else if self.0.clone().take(2).eq("::".chars()) {
                word.extend(self.0.by_ref().take(2));
            } else {
                return word;
            }
        }
    }
}

fn is_in_word(char: char) -> bool {
    char.is_alphanumeric() || char == '_'
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        loop {
            match self.0.next()? {
                ')' | ']' | '}' => return None,
                open @ ('(' | '[' | '{') => return Some(Token::Group(open, self.collect())),
                '"' => self.skip_string(),
                '/' if self.0.peek() == Some(&'/') => _ = self.0.find(|char| *char == '\n'),
                char if char.is_whitespace() => {}
                char if is_in_word(char) => return Some(Token::Word(self.word(char))),
                char => return Some(Token::Sign(char)),
            }
        }
    }
}

/// Returns all words, also those within groups.
pub(super) fn words(tokens: &[Token]) -> Vec<&str> {
    let each = tokens.iter().flat_map(|token| match token {
        Token::Word(word) => vec![word.as_str()],
        Token::Group(_, inner) => words(inner),
        Token::Sign(_) => Vec::new(),
    });
    each.collect()
}

/// Returns the name of each field between braces, with the tokens up to the next field.
pub(super) fn fields(tokens: &[Token]) -> Vec<(&str, &[Token])> {
    let mut fields = Vec::new();
    let mut end = tokens.len();
    for (start, pair) in tokens.windows(2).enumerate().rev() {
        if let [Token::Word(name), Token::Sign(':')] = pair {
            fields.push((name.as_str(), &tokens[start + 2..end]));
            end = start;
        }
    }
    fields.reverse();
    fields
}

/// Returns the tokens as one line.
pub(super) fn to_text(tokens: &[Token]) -> String {
    let tokens = tokens.strip_suffix(&[Token::Sign(',')]).unwrap_or(tokens);
    let each = tokens.iter().map(|token| match token {
        Token::Word(word) => word.clone(),
        Token::Sign(sign @ (',' | ':' | ';')) => format!("{sign} "),
        Token::Sign(sign) => sign.to_string(),
        Token::Group('(', inner) => format!("({})", to_text(inner)),
        Token::Group('[', inner) => format!("[{}]", to_text(inner)),
        Token::Group(_, inner) => format!("{{ {} }}", to_text(inner)),
    });
    each.collect()
}
