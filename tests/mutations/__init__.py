"""Small changes of the product that would lose data, and the proof that a default test catches each."""
