//! A writer of SVG, for all pictures of the command line.

use folkmoot_io::escape;

/// The colour-blind safe palette of Okabe and Ito.
pub const COLOURS: [&str; 8] = [
    "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9", "#000000", "#8a8a00",
];

/// A point or a size, in pixels. The origin is the upper left corner.
pub type Pixels = (f64, f64);
/// The name and the value of an attribute.
pub type Attribute<'a> = (&'static str, &'a str);

pub const BOLD: Attribute = ("font-weight", "bold");
pub const LARGE: Attribute = ("font-size", "15");
/// Text that is centred on its position.
pub const MIDDLE: Attribute = ("text-anchor", "middle");
/// Text that ends at its position.
pub const END: Attribute = ("text-anchor", "end");

/// A picture on a white background. Later elements cover earlier ones.
#[derive(Debug)]
pub struct Svg(String);

impl Svg {
    #[must_use]
    pub fn new((width, height): Pixels) -> Self {
        let mut svg = Self(format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
             font-family=\"sans-serif\" font-size=\"12\">\n"
        ));
        svg.rectangle((0.0, 0.0), (width, height), "white");
        svg
    }

    /// Writes a text, which can come from a user. `(x, y)` is on its baseline.
    pub fn text(&mut self, (x, y): Pixels, text: &str, style: &[Attribute]) {
        self.element("text", &[("x", x), ("y", y)], style, text);
    }

    pub fn rectangle(&mut self, (x, y): Pixels, (width, height): Pixels, colour: &str) {
        let lengths = [("x", x), ("y", y), ("width", width), ("height", height)];
        self.element("rect", &lengths, &[("fill", colour)], "");
    }

    pub fn dot(&mut self, (x, y): Pixels, colour: &str) {
        self.element(
            "circle",
            &[("cx", x), ("cy", y), ("r", 4.0)],
            &[("fill", colour)],
            "",
        );
    }

    pub fn line(&mut self, points: impl IntoIterator<Item = Pixels>, colour: &str, width: f64) {
        let points = points.into_iter().map(|(x, y)| format!("{x:.1},{y:.1}"));
        let points = Vec::from_iter(points).join(" ");
        let style = [("points", &*points), ("fill", "none"), ("stroke", colour)];
        self.element("polyline", &[("stroke-width", width)], &style, "");
    }

    /// Draws an entry of a legend: a bar of this height, and its name.
    pub fn key(&mut self, (x, y): Pixels, name: &str, colour: &str, height: f64) {
        self.rectangle((x, y - 4.0 - height / 2.0), (14.0, height), colour);
        self.text((x + 19.0, y), name, &[]);
    }

    /// Returns the document.
    #[must_use]
    pub fn finish(self) -> String {
        self.0 + "</svg>\n"
    }

    fn element(&mut self, tag: &str, lengths: &[(&str, f64)], style: &[Attribute], text: &str) {
        self.0 += &format!("<{tag}");
        for (name, length) in lengths {
            self.0 += &format!(" {name}=\"{length:.1}\"");
        }
        for (name, value) in style {
            self.0 += &format!(" {name}=\"{}\"", escape::xml(value));
        }
        self.0 += &match text {
            "" => "/>\n".to_owned(),
            _ => format!(">{}</{tag}>\n", escape::xml(text)),
        };
    }
}

/// The area of a diagram. Positions in it go from 0 to 1, to the right and upwards.
#[derive(Clone, Copy, Debug)]
pub struct Panel {
    /// The upper left corner.
    pub corner: Pixels,
    pub size: Pixels,
}

impl Panel {
    #[must_use]
    pub fn place(self, (across, up): (f64, f64)) -> Pixels {
        let ((left, top), (width, height)) = (self.corner, self.size);
        (left + across * width, top + (1.0 - up) * height)
    }

    /// Draws the title, and the axes with their names.
    pub fn frame(self, svg: &mut Svg, title: &str, across: &str, up: &str) {
        let ((left, top), (right, bottom)) = (self.corner, self.place((1.0, 0.0)));
        svg.line([(left, top), (left, bottom), (right, bottom)], "#444", 1.0);
        svg.text((left, top - 8.0), title, &[BOLD]);
        svg.text((right, top - 8.0), up, &[END]);
        svg.text((right, bottom + 30.0), across, &[END]);
    }

    /// Draws a vertical line of the grid.
    pub fn mark_across(self, svg: &mut Svg, across: f64, label: &str) {
        let (x, y) = self.place((across, 0.0));
        svg.line([(x, y), self.place((across, 1.0))], "#ddd", 1.0);
        svg.text((x, y + 15.0), label, &[MIDDLE]);
    }

    /// Draws a horizontal line of the grid.
    pub fn mark_up(self, svg: &mut Svg, up: f64, label: &str) {
        let (x, y) = self.place((0.0, up));
        svg.line([(x, y), self.place((1.0, up))], "#ddd", 1.0);
        svg.text((x - 6.0, y + 4.0), label, &[END]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_and_attributes_are_escaped() {
        let mut svg = Svg::new((10.0, 10.0));
        svg.text((1.0, 2.0), "<b>&", &[("fill", "\"red")]);
        let text = "<text x=\"1.0\" y=\"2.0\" fill=\"&quot;red\">&lt;b&gt;&amp;</text>\n</svg>\n";
        assert!(svg.finish().ends_with(text));
    }
}
