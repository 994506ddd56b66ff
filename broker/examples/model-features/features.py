"""The features of a card payment. Training and serving both use this one definition."""

WINDOW_SECONDS = 600
NEW_CARD = {"count": 0, "total": 0, "recent": []}


def features(profile, payment):
    """Describes a payment by what was known about its card before it."""
    usual = profile["total"] / profile["count"] if profile["count"] else payment["amount"]
    return {
        "times_usual_amount": payment["amount"] / usual,
        "recent_payments": len(recent(profile, payment)),
    }


def updated(profile, payment):
    """Returns the card's profile after a payment."""
    return {
        "count": profile["count"] + 1,
        "total": profile["total"] + payment["amount"],
        "recent": recent(profile, payment) + [payment["time"]],
    }


def recent(profile, payment):
    return [time for time in profile["recent"] if payment["time"] - time <= WINDOW_SECONDS]
