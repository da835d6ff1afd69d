//! The replies that a scenario keeps with `=> $name`, and uses as `$name` or `$name.key`.

use std::collections::BTreeMap;

use serde_json::Value;

#[derive(Default)]
pub(super) struct Replies(BTreeMap<String, Value>);

/// Returns the name in an expected result that is only `$name`.
pub(super) fn name(expected: &str) -> Option<&str> {
    let name = expected.strip_prefix('$');
    name.filter(|name| !name.is_empty() && name.chars().all(is_in_name))
}

fn is_in_name(c: char) -> bool {
    c.is_alphanumeric() || "-_".contains(c)
}

impl Replies {
    pub(super) fn keep(&mut self, name: &str, reply: &[u8]) {
        let text = |_| Value::from(String::from_utf8_lossy(reply));
        let reply = serde_json::from_slice(reply).unwrap_or_else(text);
        self.0.insert(name.to_owned(), reply);
    }

    /// Inserts the replies that JSON names outside its strings.
    pub(super) fn expand(&self, json: &str) -> Result<String, String> {
        let (mut expanded, mut is_quoted) = (String::new(), false);
        let mut rest = json.chars().peekable();
        while let Some(c) = rest.next() {
            if c == '$' && !is_quoted {
                let path = std::iter::from_fn(|| rest.next_if(|c| is_in_name(*c) || *c == '.'));
                expanded.push_str(&self.get(&path.collect::<String>())?.to_string());
                continue;
            }
            expanded.push(c);
            match c {
                '"' => is_quoted = !is_quoted,
                '\\' => expanded.extend(rest.next()),
                _ => {}
            }
        }
        Ok(expanded)
    }

    fn get(&self, path: &str) -> Result<&Value, String> {
        let (name, keys) = path.split_at(path.find('.').unwrap_or(path.len()));
        let unknown = || format!("there is no reply ${name}: keep one with `=> ${name}`");
        let reply = self.0.get(name).ok_or_else(unknown)?;
        let part = reply.pointer(&keys.replace('.', "/"));
        part.ok_or_else(|| format!("there is no ${path} in {reply}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_and_their_parts_are_inserted_outside_strings() {
        let mut replies = Replies::default();
        replies.keep("a", br#"{"b": [1, "$x"]}"#);
        let expanded = replies.expand(r#"[$a, "\"$a", $a.b.1]"#).unwrap();
        assert_eq!(expanded, r#"[{"b":[1,"$x"]}, "\"$a", "$x"]"#);
        assert!(replies.expand("$b").is_err() && replies.expand("$a.c").is_err());
        assert_eq!((name("$a"), name("$a.b")), (Some("a"), None));
    }
}
