//! Finds a dump that was aborted between two statements, by the lines that dump programs write in pairs.

/// No marker is further from the beginning of its line.
const HEAD_BYTES: usize = 128;
const HEADER_COMMENTS: [&[u8]; 2] = [b"-- MySQL dump 10.", b"-- MariaDB dump 10."];
/// The variables in which mysqldump, HeidiSQL, phpMyAdmin and others save settings until the end.
const SAVED_SETTINGS: [&str; 2] = ["@old_sql_mode", "@old_character_set_client"];

/// The line of each marker whose counterpart has not followed yet.
#[derive(Default)]
pub(super) struct OpenMarkers {
    /// The first comment of mysqldump.
    header: Option<usize>,
    /// Such a comment that another one has followed.
    earlier_header: Option<usize>,
    saved_settings: Option<usize>,
    navicat_checks: Option<usize>,
    lock: Option<usize>,
    /// Without its comment, Navicat's marker is also found in scripts that never had a counterpart.
    is_from_navicat: bool,
}

impl OpenMarkers {
    /// `text` begins with a statement, or with a comment between statements.
    pub(super) fn observe(&mut self, text: &[u8], line: usize) {
        let begins_with = |prefix: &[u8]| {
            text.get(..prefix.len()).is_some_and(|it| it.eq_ignore_ascii_case(prefix))
        };
        if let Some(comment) = text.strip_prefix(b"/*") {
            self.is_from_navicat |= comment.trim_ascii_start().starts_with(b"Navicat ");
        } else if HEADER_COMMENTS.into_iter().any(begins_with) {
            self.earlier_header = self.earlier_header.or(self.header.replace(line));
        } else if begins_with(b"-- Dump completed") {
            *self = Self { earlier_header: self.earlier_header, ..Self::default() };
        } else if begins_with(b"LOCK TABLES ") {
            self.lock = Some(line);
        } else if begins_with(b"UNLOCK ") {
            self.lock = None;
        // Older versions of Navicat write this without spaces, and never enable the checks again.
        } else if self.is_from_navicat && begins_with(b"SET FOREIGN_KEY_CHECKS = 0") {
            self.navicat_checks = Some(line);
        } else if begins_with(b"SET ") {
            self.observe_assignment(text, line);
        }
    }

    /// The line on which a dump without an end begins.
    pub(super) fn first_line(&self) -> Option<usize> {
        let lines =
            [self.earlier_header, self.header, self.saved_settings, self.navicat_checks, self.lock];
        lines.into_iter().flatten().min()
    }

    fn observe_assignment(&mut self, text: &[u8], line: usize) {
        let bytes = text.iter().take(HEAD_BYTES).take_while(|it| **it != b';');
        let bytes = bytes.filter(|it| it.is_ascii_graphic() && **it != b':');
        let statement: String = bytes.map(|it| char::from(it.to_ascii_lowercase())).collect();
        match SAVED_SETTINGS.into_iter().find_map(|it| statement.split_once(it)) {
            Some((_, rest)) if rest.starts_with('=') => {
                self.saved_settings.get_or_insert(line);
            }
            Some(_) => self.saved_settings = None,
            None if statement.contains("foreign_key_checks=1") => self.navicat_checks = None,
            None => {}
        }
    }
}
