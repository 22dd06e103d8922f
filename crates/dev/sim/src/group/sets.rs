//! Sieges for leases of sets of key ranges: a renewal must extend only a running grant of its own set, and an exception is not
//! leased. Each plot ends with a holder that is cut off while it still counts on its lease.

use dace::Zone;

use super::check::{Ask, Checked};
use super::siege::{Plot, Siege};
use super::world::World;

impl World {
    /// In runs with exceptions and long terms, most sieges are one of these, or delay grants.
    pub(super) fn draw_set_plot(&mut self) -> Option<Plot> {
        let has_sets =
            self.reconf.newest().logic >= catalog::LOGIC_WITH_RANGE_SETS && self.leases.bound_ppb().is_some();
        let is_possible = has_sets && self.is_term_long();
        let random = self.leases.exceptions.as_mut().filter(|_| is_possible)?;
        (!random.one_in(4)).then(|| *random.pick(&[Plot::Late, Plot::Grown, Plot::Excepted]))
    }

    /// See [`Plot::Grown`].
    pub(super) fn plot_grown(&mut self, siege: &mut Siege) -> Checked {
        let (waited, term, at) = (self.queue.now() - siege.since, self.leases.term_ns(), siege.holder);
        match siege.stage {
            0 => {
                // This range sorts first, and has no keys.
                self.leases.wanted[at] = [Zone("a/".into())].into();
                self.leases.excepted[at].clear();
                self.tell_zones(at)?;
                siege.stage = 1;
            }
            1 if waited >= term / 2 => {
                self.leases.wanted[at].insert(siege.zone.clone());
                self.tell_zones(at)?;
                siege.stage = 2;
            }
            2 if waited >= term * 3 / 2 => self.cut_off_while_held(siege),
            _ => {}
        }
        Ok(())
    }

    /// See [`Plot::Excepted`].
    pub(super) fn plot_excepted(&mut self, siege: &mut Siege) -> Checked {
        match (siege.stage, &siege.ask) {
            (0, Ask::Get { bucket, key }) => {
                siege.zone = Zone(format!("{bucket}/").into());
                self.leases.wanted[siege.holder] = [siege.zone.clone()].into();
                self.leases.excepted[siege.holder] = vec![format!("{bucket}/{key}")];
                self.tell_zones(siege.holder)?;
                siege.stage = 1;
            }
            (1, _) if self.queue.now() >= siege.since + self.leases.term_ns() * 3 / 2 => self.cut_off_while_held(siege),
            _ => {}
        }
        Ok(())
    }

    /// Begins the last stage as soon as the lease is held, unless that takes too long.
    fn cut_off_while_held(&mut self, siege: &mut Siege) {
        if self.holds(siege.holder, &siege.zone) {
            self.silence(siege.holder);
            self.deafen(siege.holder);
            siege.stage += 1;
        } else if self.queue.now() > siege.since + 2 * self.leases.term_ns() {
            siege.left = 0;
        }
    }
}
