//! Makes mechanical edits of ordinary Spring files. The same seed gives the same texts.

/// The files, with a line of `====` between them.
const SAMPLES: &str = include_str!("samples.txt");

/// Pieces to insert into a line, with `¦` between them.
const PIECES: &str = "\t¦\t¦\t¦ \t¦\t ¦ ¦  ¦\t# c¦ # c¦#¦:¦: ¦ :¦：¦'¦\"¦\\¦,¦[¦]¦{¦}¦-¦- ¦?¦? ¦|¦>¦%¦@¦`¦\
    *¦&¦!¦&a ¦!!str ¦! ¦\n¦\n  ¦\r¦\0¦\u{8}¦\u{c}¦\u{1b}¦\u{7f}¦\u{85}¦\u{9f}¦\u{a0}¦\u{2028}¦\u{200b}¦\
    \u{3000}¦\u{feff}¦\u{fffe}¦😀¦${a}¦@a@¦---¦...";

/// Values to put after a key. A line feed is followed by a random indentation.
const VALUES: &str = "¦@project.version@¦'@a@'¦a@b¦${A}¦${A:}¦${A: b}¦${A:${B:1}}¦#{a}¦{{ a }}¦{{a}}b¦\
    {cipher}abc¦[${A}]¦['${A}']¦%d %m¦*¦*.html¦/**¦!prod¦!a & !b¦!Ref a¦a: b¦a:¦:a¦::1¦[::1]¦a #b¦\
    12:30¦-¦- a¦-a¦?¦?a¦=¦<<¦._¦0x¦1_000¦0 0 * * * ?¦C:\\dir¦\"C:\\dir\"¦\"\\d\"¦\"\\/\"¦\"\\'\"¦\"\\\t\"¦\
    \"\\x4\"¦\"\\ud83d\\ude00\"¦\"\\U00110000\"¦\"a\"b¦\"a\" b¦\"a\"#b¦\"a\"\t¦'a'b'¦a\tb¦a\t¦'a\nb'¦\
    \"a\\\nb\"¦\"a\n\tb\"¦a\nb¦a\n\tb¦a\nb: c¦[]¦{}¦[a,]¦[,]¦[a,,b]¦[a b]¦[a: b]¦[a:b]¦[a?b]¦[?]¦[-]¦\
    [- a]¦[a]b¦[a]#b¦[a,\tb]¦{a}¦{a:1}¦{a:}¦{\"a\":1}¦{: a}¦{a: 1, a: 2}¦{a: b: c}¦{? a: b}¦[\na,\nb\n]¦\
    {\na: 1,\nb: [\n2]\n}¦{a\n: 1}¦{a:\n1}¦[a\nb]¦[a, # c\nb]¦[\n\ta]¦[\n---\n]¦|¦|\na¦|\na\nb¦>+\na¦\
    |2\na¦|-1\na¦|0¦|a¦| a¦| # c\na¦|#c¦|\t\na¦|\n\na¦|\n\ta¦\n|\n a¦&a¦&a b¦&a.b c¦&a &b c¦&a\n- b¦\
    &a *defaults¦*a¦*defaults¦*zones¦*retries¦!!str¦!!str 1¦!!int 1¦!!int a¦!!float 1¦!!float a¦\
    !!bool yes¦!!null a¦!!binary YQ==¦!!binary a¦!!map {}¦!!map a¦!!seq []¦!!str [a]¦!!set {a}¦\
    !!omap [a: 1]¦!!timestamp 2024-01-31¦!!timestamp a¦!!java.util.Date a¦! a¦!<tag:yaml.org,2002:str> a";

/// Lines to insert, as they are or with an indentation.
const LINES: &str = "¦\t¦\t# c¦# c¦#\tc¦---¦--- # c¦--- a¦---a¦---\t¦----¦...¦...\n---¦%YAML 1.1\n---¦\
    %YAML 2.0\n---¦%a¦a¦a:1¦a=1¦a: 1¦a:\t1¦a\t: 1¦\"a\": 1¦\"a\":1¦- a¦-\ta¦-¦- a: 1¦? a¦? a\n: b¦: a¦\
    [a]: 1¦[a]¦${a}: 1¦@a@: 1¦*a: 1¦*retries : 1¦&a b: 1¦<<: *defaults¦<<: *zones¦<<: a¦<<:¦<<: {a: 1}¦\
    '<<': a¦404: a¦'404': a¦0x194: a¦\"timeout\": 1¦\"p\\x6frt\": 1¦on: 1\nyes: 2¦1.0: a\n1.00: b¦\
    <<<<<<< HEAD¦// c";

pub(super) struct Editor {
    state: u64,
}

impl Editor {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// One of the files after so many edits, at times with other line ends or a byte order mark.
    pub(super) fn text(&mut self, edits: usize) -> String {
        let sample = self.pick(SAMPLES, "====\n");
        let mut lines: Vec<_> = sample.lines().map(str::to_owned).collect();
        (0..edits).for_each(|_| self.edit(&mut lines));
        let text = lines.join("\n");
        match self.below(12) {
            0 => text,
            1 => format!("\u{feff}{text}\n"),
            2 => text.replace('\n', "\r"),
            3 | 4 => text.replace('\n', "\r\n") + "\r\n",
            _ => text + "\n",
        }
    }

    fn edit(&mut self, lines: &mut Vec<String>) {
        let (at, other) = (self.below(lines.len()), self.below(lines.len()));
        let line = lines[at].clone();
        let indent = line.len() - line.trim_start_matches(' ').len();
        let value = line.find(": ").map_or(line.len(), |it| it + 2);
        let anywhere = line.floor_char_boundary(self.below(line.len() + 1));
        match self.below(20) {
            0..7 => {
                let places = [0, indent, value, line.len(), anywhere, anywhere];
                let place = places[self.below(places.len())];
                lines[at].insert_str(place, self.pick(PIECES, "¦"));
            }
            7..13 => {
                let key = line.split_once(": ").map(|it| it.0.to_owned());
                lines[at] = key.unwrap_or_else(|| " ".repeat(indent) + "key") + ":";
                for (index, part) in self.pick(VALUES, "¦").split('\n').enumerate() {
                    let start = "\n".to_owned() + &" ".repeat(self.below(indent + 4));
                    lines[at].extend([if index == 0 { " " } else { &start }, part]);
                }
            }
            13..17 => {
                let margin = " ".repeat([0, indent, indent, indent + 2][self.below(4)]);
                let added = self.pick(LINES, "¦").split('\n');
                lines.splice(at..at, added.map(|it| margin.clone() + it));
            }
            17 if anywhere < line.len() => drop(lines[at].remove(anywhere)),
            18 => lines[at] = " ".repeat(self.below(indent + 3)) + &line[indent..],
            _ => match self.below(3) {
                0 => lines.insert(at, line),
                1 => lines.swap(at, other),
                _ => drop(lines.remove(at)),
            },
        }
    }

    fn pick(&mut self, list: &'static str, separator: &str) -> &'static str {
        let items: Vec<_> = list.split(separator).collect();
        items[self.below(items.len())]
    }

    fn below(&mut self, limit: usize) -> usize {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.state >> 33) as usize % limit
    }
}
