//! A replay window: detects duplicate messages by their sequence numbers.

/// The numbers of one sender: the greatest, and which of those just below it were seen.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Window {
    greatest: u64,
    /// Bit n stands for `greatest - n`.
    seen: u128,
}

impl Window {
    /// Returns whether the number is new. Numbers far below the greatest count as seen.
    pub(crate) fn accept(&mut self, number: u64) -> bool {
        if self.seen == 0 || number > self.greatest {
            let ahead = u32::try_from(number - self.greatest).unwrap_or(u32::MAX);
            self.seen = self.seen.checked_shl(ahead).unwrap_or(0) | 1;
            self.greatest = number;
            return true;
        }
        let bit = u32::try_from(self.greatest - number).ok().and_then(|by| 1u128.checked_shl(by));
        let Some(bit) = bit else { return false };
        let is_new = self.seen & bit == 0;
        self.seen |= bit;
        is_new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_number_is_accepted_once_in_any_order() {
        let mut window = Window::default();
        for number in [5, 3, 4, 200, 199, 73] {
            assert!(window.accept(number), "{number}");
            assert!(!window.accept(number), "{number}");
        }
        assert!(!window.accept(72), "too old to know");
        assert!(!window.accept(4));
        assert!(window.accept(u64::MAX));
        assert!(!window.accept(200));
    }
}
