"""A logistic regression that needs no library. Your own model goes here."""

import math


def inputs(row):
    return [1, math.log(row["times_usual_amount"]), row["recent_payments"]]


def predict(weights, row):
    """Returns the probability that the payment with these features is a fraud."""
    return 1 / (1 + math.exp(-sum(weight * x for weight, x in zip(weights, inputs(row)))))


def train(examples):
    """Returns the weights that gradient descent finds for pairs of features and a label."""
    weights = [0, 0, 0]
    for _ in range(30):
        for row, is_fraud in examples:
            error = is_fraud - predict(weights, row)
            weights = [weight + 0.05 * error * x for weight, x in zip(weights, inputs(row))]
    return weights
