//! A value for each of the 65,536 slots, stored in pages that exist only once they are written.

use types::Slot;

const PAGE_LEN: usize = 256;

#[derive(Clone)]
pub(crate) struct SlotTable<T> {
    /// By the high byte of the slot, up to the last page that was written.
    pages: Vec<Option<Box<[T; PAGE_LEN]>>>,
    initial: T,
}

impl<T: Copy> SlotTable<T> {
    pub(crate) fn new(initial: T) -> Self {
        Self { pages: Vec::new(), initial }
    }

    pub(crate) fn at(&self, slot: Slot) -> T {
        let [page, index] = slot.0.to_be_bytes().map(usize::from);
        self.pages.get(page).and_then(Option::as_ref).map_or(self.initial, |page| page[index])
    }

    pub(crate) fn at_mut(&mut self, slot: Slot) -> &mut T {
        let [page, index] = slot.0.to_be_bytes().map(usize::from);
        if self.pages.len() <= page {
            self.pages.resize(page + 1, None);
        }
        let initial = self.initial;
        &mut self.pages[page].get_or_insert_with(|| Box::new([initial; PAGE_LEN]))[index]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_its_own_value() {
        let mut table = SlotTable::new(7);
        for slot in [u16::MAX, 1, 4097] {
            *table.at_mut(Slot(slot)) = slot;
        }
        assert_eq!([0, 1, 257, 4097, u16::MAX].map(|slot| table.at(Slot(slot))), [7, 1, 7, 4097, u16::MAX]);
    }
}
