"""Applications in the shapes that people write, for test_usual_apps.py."""
