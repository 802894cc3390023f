"""What clients of API 1.24 saw when nothing newer was served, and whether they see it still.

`requests.py` is the fixed list of what is asked, `answers.py` makes a response comparable, the `.txt` files hold the
responses of commit RELEASED, and `corrected.yaml` lists what has been put right since, each with its reason. `python -m
tests.integration.recorded` records again.
"""
