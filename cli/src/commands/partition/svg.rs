//! Draws a partition map as SVG.

use folkmoot_trials::svg::{BOLD, COLOURS, END, LARGE, Svg};

use super::picture::{Cell, Moving, Picture, Row};

/// Maximum number of columns, so that each is wide enough to be seen.
pub(super) const COLUMNS: usize = 192;
const WIDTH: f64 = 1400.0;
/// The left and the right end of the cells.
const LEFT: f64 = 420.0;
const RIGHT: f64 = 1290.0;
/// Height of a row, and of the gap between zones.
const ROW: f64 = 20.0;
const GAP: f64 = 10.0;
const LINE: f64 = 16.0;
/// Maximum number of characters in a line of a note, so that it fits the width.
const NOTE_CHARS: usize = 180;
/// Maximum number of moves that are listed.
const MOVES: usize = 12;

const OWNS: &str = COLOURS[0];
const RELEASING: &str = COLOURS[4];
const READY: &str = COLOURS[5];
const QUEUED: &str = COLOURS[3];
const HIGHLIGHT: &str = COLOURS[1];
const GONE: &str = "#999";

pub(super) fn draw(picture: &Picture) -> String {
    let notes = Vec::from_iter(picture.notes.iter().flat_map(|it| wrapped(it)));
    let tops = tops(picture, notes.len());
    let top = |row: usize| tops.get(row).copied().unwrap_or_default();
    let below = tops.last().map_or(70.0, |last| last + ROW) + 30.0;
    let listed = picture.moves.len().min(MOVES + 1) as f64;
    let mut svg = Svg::new((WIDTH, below + 30.0 + LINE * listed));
    svg.text((20.0, 24.0), &picture.title, &[LARGE]);
    for (index, note) in notes.iter().enumerate() {
        svg.text(
            (20.0, 42.0 + LINE * index as f64),
            note,
            &[("fill", HIGHLIGHT)],
        );
    }
    let mut zone = None;
    for (index, row) in picture.rows.iter().enumerate() {
        if zone.replace(&row.zone) != Some(&row.zone) {
            svg.text((20.0, top(index) + 14.0), &row.zone, &[BOLD]);
        }
        draw_row(&mut svg, row, top(index));
    }
    for (from, to, column) in picture.moves.iter().filter_map(|it| it.arrow) {
        let (x, width) = column_span(column, picture.columns.len());
        arrow(&mut svg, x + width / 2.0, top(from) + 9.0, top(to) + 9.0);
    }
    axis(&mut svg, picture, below - 16.0);
    legend(&mut svg, picture, below + 12.0);
    let moves = picture.moves.iter().take(MOVES).map(Moving::line);
    let more = picture.moves.len().saturating_sub(MOVES);
    let more = (more > 0).then(|| format!("and {more} more"));
    for (index, line) in moves.chain(more).enumerate() {
        svg.text((LEFT, below + 34.0 + LINE * index as f64), &line, &[]);
    }
    svg.finish()
}

/// Breaks a note into lines, because SVG cuts a text off at the edge.
fn wrapped(note: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in note.split(' ') {
        match lines.last_mut() {
            Some(line) if line.len() + word.len() < NOTE_CHARS => line.extend([" ", word]),
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}

/// Returns the upper end of each row, below this many lines of notes. A gap separates the zones.
fn tops(picture: &Picture, notes: usize) -> Vec<f64> {
    let mut top = 50.0 + LINE * notes as f64;
    let mut tops = Vec::new();
    let mut zone = None;
    for row in &picture.rows {
        if zone.is_some_and(|zone| zone != &row.zone) {
            top += GAP;
        }
        zone = Some(&row.zone);
        tops.push(top);
        top += ROW;
    }
    tops
}

/// Returns the left end and the width of a column.
fn column_span(column: usize, columns: usize) -> (f64, f64) {
    let width = (RIGHT - LEFT) / columns.max(1) as f64;
    (LEFT + width * column as f64, width)
}

fn draw_row(svg: &mut Svg, row: &Row, top: f64) {
    let colour = match row.state.as_str() {
        "alive" => "black",
        "gone" | "unknown" => GONE,
        _ => HIGHLIGHT,
    };
    let base = top + 14.0;
    svg.text((110.0, base), &row.member, &[("fill", colour)]);
    svg.text((290.0, base), &row.state, &[("fill", colour)]);
    let held = match row.ready {
        0 => row.owns.to_string(),
        ready => format!("{} + {ready}", row.owns),
    };
    svg.text((RIGHT + 10.0, base), &held, &[]);
    svg.rectangle((LEFT, top), (RIGHT - LEFT, ROW - 3.0), "#f4f4f4");
    for (column, cell) in row.cells.iter().enumerate() {
        let (x, width) = column_span(column, row.cells.len());
        draw_cell(svg, *cell, x, top, width);
    }
}

fn draw_cell(svg: &mut Svg, cell: Cell, x: f64, top: f64, width: f64) {
    let full = ROW - 3.0;
    // Leave a gap between cells that are wide enough.
    let width = if width > 4.0 { width - 1.0 } else { width };
    let (fill, height) = match cell {
        Cell::Nothing => return,
        Cell::Owns => (OWNS, full),
        Cell::Releasing => (RELEASING, full),
        Cell::Ready => (READY, full / 2.0),
        Cell::CatchingUp => (READY, full / 4.0),
        Cell::Queued => (QUEUED, full / 4.0),
        Cell::Gone => (GONE, full / 4.0),
        Cell::Eighths(owned) => (OWNS, full * f64::from(owned) / 8.0),
    };
    svg.rectangle((x, top + full - height), (width, height), fill);
}

fn arrow(svg: &mut Svg, x: f64, from: f64, to: f64) {
    let back = if to > from { to - 6.0 } else { to + 6.0 };
    svg.line([(x, from), (x, to)], HIGHLIGHT, 1.5);
    svg.line([(x - 3.0, back), (x, to), (x + 3.0, back)], HIGHLIGHT, 1.5);
}

fn axis(svg: &mut Svg, picture: &Picture, y: f64) {
    let (Some((first, _)), Some((_, last))) = (picture.columns.first(), picture.columns.last())
    else {
        return;
    };
    svg.text((LEFT, y), &format!("partition {first}"), &[]);
    svg.text((RIGHT, y), &last.to_string(), &[END]);
    svg.text((RIGHT + 10.0, y), "owns + ready", &[]);
}

fn legend(svg: &mut Svg, picture: &Picture, y: f64) {
    let owns = match picture.is_exact() {
        true => "owns",
        false => "owns that share of the column",
    };
    let known = [
        (OWNS, owns, 12.0),
        (RELEASING, "releasing", 12.0),
        (READY, "ready", 6.0),
        (READY, "catching up", 3.0),
        (QUEUED, "waits to catch up", 3.0),
        (GONE, "gone", 3.0),
        (HIGHLIGHT, "moving", 2.0),
    ];
    let mut x = LEFT;
    for (fill, text, height) in known {
        svg.key((x, y), text, fill, height);
        x += 40.0 + 7.0 * text.len() as f64;
    }
}
