//! Compares generated patterns with a plain definition of matching.

use proptest::array::uniform3;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// Few letters, so that many names match. The Chinese ones share their first two bytes.
const NAME: &str = "[ab服朋*]{0,3}";
const PART: &str = "[ab服*]{0,2}\\*?[ab朋]?";

fn model(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    text.strip_prefix(start).is_some_and(|text| {
        (0..=text.len()).filter_map(|at| text.get(at..)).any(|it| model(rest, it))
    })
}

fn parts() -> impl Strategy<Value = Vec<String>> {
    vec(prop_oneof![Just("*".to_owned()), PART], 1..=4)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1_000,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_pattern_covers_the_names_that_match_each_of_its_parts(
        parts in parts(),
        names in uniform3(NAME),
    ) {
        let pattern = Pattern::from(&*parts.join(SEPARATOR));
        let expected = parts.len() <= 3 && parts.iter().zip(&names).all(|(it, name)| model(it, name));

        prop_assert_eq!(pattern.covers_names(names.each_ref().map(String::as_str)), expected);
        let reaches = parts.get(1).is_none_or(|it| model(it, &names[1]));
        prop_assert_eq!(pattern.reaches_namespace(&names[1]), reaches);
    }

    #[test]
    fn a_star_stands_for_any_text(pieces in vec(("[ab服]{0,3}", "[ab服#@*]{0,4}"), 0..6), end in "[ab]{0,3}") {
        let pattern: String = pieces.iter().flat_map(|(literal, _)| [literal, "*"]).collect();
        let name: String = pieces.iter().flat_map(|(literal, any)| [&**literal, any]).collect();
        let (pattern, name) = (Pattern::from(&*(pattern + &end)), name + &end);

        prop_assert!(pattern.covers_names([&name, "", ""]));
    }

    #[test]
    fn a_pattern_in_a_namespace_covers_the_same_names_there_and_none_elsewhere(
        parts in parts(),
        [data_id, group, _] in uniform3(NAME),
    ) {
        let pattern = Pattern::from(&*parts.join(SEPARATOR));
        let old_namespace = pattern.namespace().unwrap_or_default();

        let moved = pattern.in_namespace("dev");

        let expected = pattern.covers_names([&data_id, old_namespace, &group]);
        prop_assert_eq!(moved.covers_names([&data_id, "dev", &group]), expected);
        prop_assert!(!moved.covers_names([&data_id, "dev2", &group]));
    }
}
