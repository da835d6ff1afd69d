//! Draws a partition map in the terminal.

use folkmoot_io::escape;

use super::picture::{Cell, Moving, Picture, Row};

/// Maximum number of columns, so that a line fits a wide terminal.
pub(super) const COLUMNS: usize = 96;
/// Maximum number of lines with moves, with labels, and with names.
const LISTED: usize = 24;

pub(super) fn draw(picture: &Picture) -> Vec<String> {
    let mut lines = vec![picture.title.clone()];
    lines.extend(picture.notes.iter().map(|note| format!("  {note}")));
    if picture.rows.is_empty() {
        lines.push("  no member has joined the group".to_owned());
        list(&mut lines, &picture.names);
        return lines;
    }
    let mut cells: Vec<[String; 6]> = vec![[
        "ZONE".to_owned(),
        "MEMBER".to_owned(),
        "STATE".to_owned(),
        "OWNS".to_owned(),
        "READY".to_owned(),
        heading(picture),
    ]];
    let mut zone = None;
    for row in &picture.rows {
        // Only the first row of a zone names it.
        let heading = (zone != Some(&row.zone)).then(|| row.zone.clone());
        zone = Some(&row.zone);
        cells.push([
            // Escaped here already, because that changes their widths.
            escape::line(&heading.unwrap_or_default()).into_owned(),
            escape::line(&row.member).into_owned(),
            row.state.clone(),
            row.owns.to_string(),
            row.ready.to_string(),
            strip(row),
        ]);
    }
    lines.extend(aligned(&cells));
    lines.push(legend(picture));
    list(&mut lines, &picture.names);
    list(&mut lines, &picture.labels);
    let moves: Vec<String> = picture.moves.iter().map(Moving::line).collect();
    list(&mut lines, &moves);
    lines
}

fn list(lines: &mut Vec<String>, items: &[String]) {
    lines.extend(items.iter().take(LISTED).map(|item| format!("  {item}")));
    if items.len() > LISTED {
        lines.push(format!("  and {} more", items.len() - LISTED));
    }
}

fn heading(picture: &Picture) -> String {
    let ends = picture.columns.first().zip(picture.columns.last());
    let Some(((first, _), (_, last))) = ends else {
        return "PARTITIONS".to_owned();
    };
    let all = match picture.is_reordered {
        true => "PARTITIONS BY HASH".to_owned(),
        false => format!("PARTITIONS {first} TO {last}"),
    };
    match picture.per_column {
        1 => all,
        each => format!("{all}, ABOUT {each} PER COLUMN"),
    }
}

fn strip(row: &Row) -> String {
    row.cells.iter().map(|cell| glyph(*cell)).collect()
}

fn glyph(cell: Cell) -> char {
    const EIGHTHS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    match cell {
        Cell::Nothing => '·',
        Cell::Queued => '○',
        Cell::CatchingUp => '░',
        Cell::Ready => '▒',
        Cell::Gone => '×',
        Cell::Releasing => '▓',
        Cell::Owns => '█',
        Cell::Eighths(owned) => {
            let place = usize::from(owned.clamp(1, 8)) - 1;
            EIGHTHS.get(place).copied().unwrap_or('█')
        }
    }
}

fn legend(picture: &Picture) -> String {
    let owns = match picture.is_exact() {
        true => "█ owns   ▓ releasing",
        false => "▁ to █ owns that share of the column",
    };
    let queued = match picture.has_queued() {
        true => "   ○ waits to catch up",
        false => "",
    };
    format!("  {owns}   ▒ ready   ░ catching up{queued}   × gone   · nothing")
}

/// Pads each column to its widest cell, and aligns numbers to the right.
fn aligned(rows: &[[String; 6]]) -> Vec<String> {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..6).map(width).collect();
    let line = |row: &[String; 6]| {
        let mut line = String::new();
        for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
            line += "  ";
            let pad = " ".repeat(width - cell.chars().count());
            let is_figure = matches!(column, 3 | 4);
            match is_figure {
                true => line += &format!("{pad}{cell}"),
                false => line += &format!("{cell}{pad}"),
            }
        }
        line.trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}
