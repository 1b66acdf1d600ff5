"""How `make examples` selects the tests of an example."""

from tiny_checkout import TinyCheckout

MAKE = ("make", "--old-file=tools", "--old-file=duckdb", "examples")
TESTS = "mod examples {\n    #[test]\n    fn rust_handler() {}\n    #[test]\n    fn service() {}\n}\n"


class MakeExamples(TinyCheckout):
    def setUp(self):
        super().setUp()
        for name in "archive", "archive-logs", "rust-handler", "esm-handler", "service":
            self.write(f"examples/{name}.rs", "fn main() {}\n")
        self.write("tests/process/main.rs", TESTS)

    def test_a_name_selects_its_tests_with_hyphens_or_underscores(self):
        for name, count in ("", 2), ("rust", 1), ("rust-handler", 1), ("rust_handler", 1):
            with self.subTest(name):
                self.assertIn(f"ok. {count} passed", self.output_of(*MAKE, f"EXAMPLE={name}", passes=True))

    def test_a_name_without_a_test_fails(self):
        printed = self.output_of(*MAKE, "EXAMPLE=balances", passes=False)
        self.assertIn("No test matches EXAMPLE=balances", printed)
