"""The parts of benches/reference_board.py."""
