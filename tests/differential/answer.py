"""Represents an error response of either server in the differential tests: as the exception `Refused` during a call,
and as a dict when answers are compared.
"""


class Refused(Exception):
    def __init__(self, code, message, reason):
        super().__init__(f"{code} {reason}: {message}")
        self.code, self.message, self.reason = code, message, reason

    def answer(self):
        return {"refused": self.code, "reason": self.reason, "message": self.message}


def is_refused(answer):
    """Whether an answer in its comparable form is a refusal."""
    return isinstance(answer, dict) and "refused" in answer
