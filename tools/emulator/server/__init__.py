"""MiniStack with our patches. It runs as a process of its own, with the Python in .venv/emulator."""
