//! Java's files of login configurations (JAAS), in which ZooKeeper's operators keep their users:
//!
//! ```text
//! Server {
//!     org.apache.zookeeper.server.auth.DigestLoginModule required
//!         user_kafka="secret";
//! };
//! ```

use core::iter::Peekable;
use core::str::Chars;
use std::collections::BTreeMap;

const USER: &str = "user_";
const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// The reason a file has no usable users. It never quotes a value, which could be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JaasError {
    #[error("line {line}: expected {expected}")]
    Syntax { line: usize, expected: &'static str },
    #[error("there is no section `{section}`, only {found:?}: add it, or set `section`")]
    NoSection { section: String, found: Vec<String> },
    #[error("line {line}: the section `{section}` appears twice: join both")]
    TwoSections { line: usize, section: String },
    #[error("the section `{0}` has no users: add options such as user_NAME=\"PASSWORD\"")]
    NoUsers(String),
    #[error(
        "line {line}: Kerberos is not supported: use DigestLoginModule with options such as \
         user_NAME=\"PASSWORD\""
    )]
    Kerberos { line: usize },
    #[error(
        "line {line}: the password refers to a Java property with ${{…}}: write the password itself"
    )]
    Property { line: usize },
    #[error("line {line}: the user or the password is not in UTF-8: save the file in UTF-8")]
    Encoding { line: usize },
}

#[derive(PartialEq, Eq)]
enum Token {
    /// A word, or a text in quotation marks.
    Text(String),
    Sign(char),
    End,
}

/// A login module with its options. Each has the number of its line.
struct Module {
    line: usize,
    class: String,
    options: Vec<(usize, String, String)>,
}

/// Returns the password of each user in a section.
pub(super) fn users(text: &str, section: &str) -> Result<BTreeMap<String, String>, JaasError> {
    let mut parser = Parser::new(text)?;
    let (mut found, mut modules) = (Vec::new(), None);
    let section = section.to_owned();
    while parser.next != Token::End {
        let line = parser.line;
        let name = parser.text("the name of a section, such as `Server`")?;
        let content = parser.section()?;
        if name == section && modules.replace(content).is_some() {
            return Err(JaasError::TwoSections { line, section });
        }
        found.push(name);
    }
    let Some(modules) = modules else {
        return Err(JaasError::NoSection { section, found });
    };
    let mut users = BTreeMap::new();
    // ZooKeeper takes the users of any module. Kafka's installations often name `PlainLoginModule`.
    for module in modules {
        if module.class.ends_with("Krb5LoginModule") {
            return Err(JaasError::Kerberos { line: module.line });
        }
        for (line, key, password) in module.options {
            let Some(name) = key.strip_prefix(USER) else {
                continue;
            };
            if has_property(&password) {
                return Err(JaasError::Property { line });
            }
            if [name, &password].concat().contains('\u{fffd}') {
                return Err(JaasError::Encoding { line });
            }
            users.insert(name.to_owned(), password);
        }
    }
    match users.is_empty() {
        true => Err(JaasError::NoUsers(section)),
        false => Ok(users),
    }
}

/// Returns whether Java would replace a part of a value by a system property.
fn has_property(value: &str) -> bool {
    let rest = value.split_once("${").map(|(_, rest)| rest);
    rest.is_some_and(|rest| !rest.starts_with('{') && rest.contains('}'))
}

struct Parser<'a> {
    rest: Peekable<Chars<'a>>,
    next: Token,
    /// The line of `next`.
    line: usize,
}

impl<'a> Parser<'a> {
    fn new(text: &'a str) -> Result<Self, JaasError> {
        let mut parser = Self {
            rest: text.chars().peekable(),
            next: Token::End,
            line: 1,
        };
        parser.advance()?;
        Ok(parser)
    }

    fn section(&mut self) -> Result<Vec<Module>, JaasError> {
        self.sign('{', "`{` after the name of the section")?;
        let mut modules = Vec::new();
        while self.next != Token::Sign('}') {
            modules.push(self.module()?);
        }
        self.advance()?;
        self.sign(';', "`;` after `}`")?;
        Ok(modules)
    }

    fn module(&mut self) -> Result<Module, JaasError> {
        let line = self.line;
        let class = self.text("the class of a login module, or `}`")?;
        if !matches!(&self.next, Token::Text(flag) if FLAGS.contains(&flag.to_lowercase().as_str()))
        {
            return Err(self.expected("`required` after a class: only the last option ends in `;`"));
        }
        self.advance()?;
        let mut options = Vec::new();
        while self.next != Token::Sign(';') {
            let line = self.line;
            let key =
                self.text("an option such as user_NAME=\"PASSWORD\", or `;` after the last")?;
            self.sign('=', "`=` after the name of an option")?;
            options.push((line, key, self.text("a value in double quotation marks")?));
        }
        self.advance()?;
        Ok(Module {
            line,
            class,
            options,
        })
    }

    fn text(&mut self, expected: &'static str) -> Result<String, JaasError> {
        let Token::Text(text) = &mut self.next else {
            return Err(self.expected(expected));
        };
        let text = core::mem::take(text);
        self.advance().map(|()| text)
    }

    fn sign(&mut self, sign: char, expected: &'static str) -> Result<(), JaasError> {
        match self.next == Token::Sign(sign) {
            true => self.advance(),
            false => Err(self.expected(expected)),
        }
    }

    fn expected(&self, expected: &'static str) -> JaasError {
        let line = self.line;
        JaasError::Syntax { line, expected }
    }

    /// Reads the next token, by the rules of Java's `StreamTokenizer`.
    fn advance(&mut self) -> Result<(), JaasError> {
        let is_word = |c: &char| c.is_ascii_alphanumeric() || "._-$*".contains(*c) || !c.is_ascii();
        let mut begins_line = self.next == Token::End;
        self.next = loop {
            match self.rest.next() {
                None => break Token::End,
                Some('\n') => (self.line, begins_line) = (self.line + 1, true),
                Some('\0'..=' ' | '\u{feff}') => {}
                Some('/') if self.rest.next_if_eq(&'*').is_some() => self.skip_comment()?,
                // Java needs no second slash. Elsewhere in a line, `#` could be part of a password.
                Some(first @ ('/' | '#')) if first == '/' || begins_line => {
                    while self.rest.next_if(|c| *c != '\n').is_some() {}
                }
                Some('"') => break Token::Text(self.quoted()?),
                Some(first) if is_word(&first) => {
                    let others = core::iter::from_fn(|| self.rest.next_if(is_word));
                    break Token::Text(core::iter::once(first).chain(others).collect());
                }
                Some(sign) => break Token::Sign(sign),
            }
        };
        Ok(())
    }

    fn skip_comment(&mut self) -> Result<(), JaasError> {
        let unclosed = self.expected("`*/` at the end of the comment that begins here");
        while let Some(c) = self.rest.next() {
            self.line += usize::from(c == '\n');
            if c == '*' && self.rest.next_if_eq(&'/').is_some() {
                return Ok(());
            }
        }
        Err(unclosed)
    }

    fn quoted(&mut self) -> Result<String, JaasError> {
        let mut text = String::new();
        loop {
            match self.rest.next() {
                Some('"') => return Ok(text),
                Some('\\') => text.extend(self.escaped()),
                None | Some('\n') => return Err(self.expected("a closing quotation mark")),
                Some(c) => text.push(c),
            }
        }
    }

    /// Reads the rest of an escape sequence.
    fn escaped(&mut self) -> Option<char> {
        Some(match self.rest.next()? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let mut code = first.to_digit(8)?;
                for _ in 0..if first <= '3' { 2 } else { 1 } {
                    if let Some(digit) = self.rest.next_if(|c| c.is_digit(8)) {
                        code = 8 * code + digit.to_digit(8)?;
                    }
                }
                char::from_u32(code)?
            }
            other => other,
        })
    }
}
