//! Lays out the source of Java and TypeScript, which have the same comments and brackets.

/// The width of a line, without the indentation that it gets later.
const COLUMNS: usize = 96;

/// Returns the lines one level deeper.
pub(super) fn indented(text: &str) -> String {
    let indent = |line: &str| match line {
        "" => "\n".to_owned(),
        _ => format!("  {line}\n"),
    };
    text.lines().map(indent).collect()
}

/// Returns `head`, and the parts between braces, with an empty line between any two.
pub(super) fn block(head: &str, parts: &[String]) -> String {
    match parts {
        [] => format!("{head} {{}}\n"),
        _ => format!("{head} {{\n{}}}\n", indented(&parts.join("\n"))),
    }
}

/// Returns a documentation comment, or nothing if all paragraphs are empty. The caller must have
/// escaped them.
pub(super) fn documentation(paragraphs: &[String]) -> String {
    let paragraphs = paragraphs.iter().filter(|it| !it.is_empty());
    let paragraphs = Vec::from_iter(paragraphs.map(|it| wrapped(it)));
    let text = paragraphs.join("\n\n");
    match text.lines().count() {
        0 => String::new(),
        1 => format!("/** {text} */\n"),
        _ => {
            let starred = |line| format!(" * {line}").trim_end().to_owned() + "\n";
            format!("/**\n{} */\n", String::from_iter(text.lines().map(starred)))
        }
    }
}

fn wrapped(paragraph: &str) -> String {
    let width = COLUMNS - "/**  */".len();
    let mut lines = Vec::<String>::new();
    for word in paragraph.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < width => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

/// Returns `head(ITEMS)tail`. If that is too long for a line, each item gets its own.
pub(super) fn listed(head: &str, items: &[String], tail: &str) -> String {
    let line = format!("{head}({}){tail}", items.join(", "));
    match line.len() <= COLUMNS || items.is_empty() {
        true => line,
        false => format!("{head}(\n    {}){tail}", items.join(",\n    ")),
    }
}
