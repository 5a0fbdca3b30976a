//! The SQL reader: no input causes a panic, and rows are read back however they are written.

use rollcall_meta_core::config_store::dump::{self, DumpError, NacosDump};

use super::choices::Choices;

const PIECES: [&str; 24] = [
    "a",
    "n",
    " ",
    "'",
    "\"",
    "`",
    "\\",
    "\n",
    "\r",
    "\t",
    "\0",
    "\x1a",
    "%",
    "_",
    ";",
    "),(",
    "-- ",
    "#",
    "/*",
    "*/",
    "服",
    "🙂",
    "\u{feff}",
    "\nDELIMITER $$\n",
];
const GAPS: [&str; 8] = [" ", " ", "\n", "\r\n", "\t", " /* ';\n */ ", " -- it's;\n", " # \"\r\n"];
const OTHER_STATEMENTS: [&str; 5] = [
    "",
    "/*!40000 ALTER TABLE `config_info` DISABLE KEYS */;",
    "LOCK TABLES config_info WRITE; UNLOCK TABLES;",
    "INSERT INTO his_config_info (content) VALUES ('\\'); DELETE FROM config_info; -- ');",
    "\nDELIMITER $$\nSET @a = ';'$$\nDELIMITER ;\n",
];

/// Reads the input as a script, and as the choices for a valid one.
pub fn sql_dump(bytes: &[u8]) {
    if let Err(error) = read(bytes) {
        assert!(
            (1..=bytes.split(|it| b"\r\n".contains(it)).count()).contains(&error.line),
            "{error:?}"
        );
    }
    valid_script(bytes);
}

/// Writes a script, checks what is read from it, and returns it.
pub fn valid_script(choices: &[u8]) -> String {
    let mut writer =
        ScriptWriter { choices: Choices(choices), script: String::new(), rows: Vec::new() };
    let (is_utf16, padding) = (writer.choices.one_in(4), writer.choices.below(512));
    while !writer.choices.is_empty() {
        writer.statement();
    }
    // The reader's first chunk ends within the script.
    let padded = format!("#{}\n{}", "-".repeat((16 << 10) - padding), writer.script);
    let bytes = match is_utf16 {
        true => padded.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        false => padded.into_bytes(),
    };
    let dump = read(&bytes).unwrap_or_else(|error| panic!("{error:?} in {}", writer.script));
    let found = dump.configs.iter().map(|it| [it.key[2].as_deref(), it.content.as_deref()]);
    let expected = writer.rows.iter().map(|row| row.each_ref().map(|it| Some(it.as_str())));
    assert!(found.eq(expected), "{}", writer.script);
    writer.script
}

fn read(mut bytes: &[u8]) -> Result<NacosDump, DumpError> {
    dump::read(&mut bytes, &mut |_| true)
}

struct ScriptWriter<'a> {
    choices: Choices<'a>,
    script: String,
    /// The dataId and the content of each row that the script has left so far.
    rows: Vec<[String; 2]>,
}

impl ScriptWriter<'_> {
    fn statement(&mut self) {
        self.script += self.choices.pick(&OTHER_STATEMENTS);
        let table = self.choices.pick(&["config_info", "`config_info`", "nacos.`config_info`"]);
        let row = self.choices.below(3 * self.rows.len() + 1);
        if row >= self.rows.len() {
            self.insert(table);
        } else if self.choices.one_in(2) {
            let [data_id, _] = self.rows.remove(row);
            self.tokens(&format!("DELETE FROM {table} WHERE data_id IN ( 'x' , '{data_id}' )"));
        } else {
            self.tokens(&format!("update {table} set content = CONCAT( content ,"));
            let added = self.literal();
            self.rows[row][1] += &added;
            self.tokens(&format!(") where `data_id` = '{}'", self.rows[row][0]));
        }
        self.tokens(";");
    }

    fn insert(&mut self, table: &str) {
        let verb =
            self.choices.pick(&["INSERT INTO", "insert", "INSERT IGNORE INTO", "Replace into"]);
        let (columns, first, last) = self.choices.pick(&[
            ("( DATA_ID , `group_id` , content )", "", ""),
            ("(gmt_create,data_id,group_id,content,md5)", "NOW() ,", ", MD5(')')"),
            ("", "NULL ,", ",'',now(),now(),NULL,'','','',NULL,NULL,NULL,'text',DEFAULT,''"),
        ]);
        self.tokens(&format!("{verb} {table} {columns}"));
        for lead in ["VALUES", ",", ","].into_iter().take(1 + self.choices.below(3)) {
            let data_id = format!("d{}", self.script.len());
            self.tokens(&format!("{lead} ( {first} '{data_id}' , 'G' ,"));
            let content = self.literal();
            self.tokens(&format!("{last} )"));
            self.rows.push([data_id, content]);
        }
    }

    fn tokens(&mut self, tokens: &str) {
        for token in tokens.split(' ') {
            self.script.extend([token, self.choices.pick(&GAPS)]);
        }
    }

    /// Writes any text, and returns it.
    fn literal(&mut self) -> String {
        let text: String =
            (0..=self.choices.below(24)).map(|_| self.choices.pick(&PIECES)).collect();
        if self.choices.one_in(6) {
            self.script += "0x";
            self.script.extend(text.bytes().map(|it| format!("{it:02X}")));
            return text;
        }
        let quote = self.choices.pick(&['\'', '"']);
        self.script.push(quote);
        for char in text.chars() {
            match char {
                '\0' => self.script += "\\0",
                '\r' => self.script += "\\r",
                '\\' => self.script += "\\\\",
                '\n' => self.script += self.choices.pick(&["\\n", "\n", "\r\n"]),
                '\x1a' => self.script += self.choices.pick(&["\\Z", "\x1a"]),
                _ if char == quote => {
                    self.script.extend([self.choices.pick(&['\\', quote]), quote])
                }
                _ if self.choices.one_in(16) => self.script.extend([quote, ' ', quote, char]),
                _ => self.script.push(char),
            }
        }
        self.script.push(quote);
        text
    }
}
