//! Tests of the simulator. `tests/run` selects them by the module's name, and runs them at the lowest priority.

mod seeds;
