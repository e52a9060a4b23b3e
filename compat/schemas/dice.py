"""Random choices of which a few can be changed, so that a generator makes two similar schemas."""

import random

CHANGED_SHARE = 0.04


class Dice:
    def __init__(self, seed, variant=0):
        self.seed = seed
        self.variant = variant
        self.original = random.Random(seed)
        self.changes = random.Random(f"{seed} variant {variant}")

    def __truediv__(self, part):
        """The dice for a part of a schema. A change in that part leaves the others alone."""
        return Dice(f"{self.seed}/{part}", self.variant)

    def roll(self):
        number = self.original.random()
        return self.changes.random() if self.variant and self.changes.random() < CHANGED_SHARE else number

    def chance(self, share):
        return self.roll() < share

    def pick(self, choices):
        return choices[int(self.roll() * len(choices))]

    def some(self, choices, share):
        return [choice for choice in choices if self.chance(share)]

    def keywords(self, choices, share):
        return dict(self.some([(keyword, self.pick(values)) for keyword, values in choices.items()], share))
