//! Reads an input as a sequence of decisions, so that a fuzzer or a seed steers a generator.

/// The unread input. Once it is used up, every decision is 0.
pub(super) struct Choices<'a>(pub(super) &'a [u8]);

impl Choices<'_> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A number from 0 to `end - 1`.
    pub(super) fn below(&mut self, end: usize) -> usize {
        let mut next = || usize::from(self.0.split_off_first().copied().unwrap_or(0));
        let number = if end <= 256 { next() } else { next() << 8 | next() };
        number % end.max(1)
    }

    pub(super) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == times - 1
    }

    pub(super) fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())]
    }

    /// Any bytes: mostly a few, sometimes up to `len_max`.
    pub(super) fn bytes(&mut self, len_max: usize) -> Vec<u8> {
        let end = if self.one_in(8) { len_max + 1 } else { 12 };
        let (len, first, step) = (self.below(end), self.below(256), self.below(256));
        (0..len).map(|at| (first + at * step + at / 251) as u8).collect()
    }
}
