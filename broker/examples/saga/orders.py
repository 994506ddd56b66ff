"""The order service owns the stock. It leads each order through the saga."""

from service import Service

service = Service("orders")


def on_order(order_id, order):
    """The first step reserves the item and asks for the payment."""
    in_stock = service.state.get(order["item"], 0)
    if in_stock == 0:
        service.send("order-status", order_id, "rejected: out of stock")
        return
    service.save(order["item"], in_stock - 1)
    service.send("payment-requests", order_id, order)
    service.send("order-status", order_id, "reserved")


def on_payment(order_id, reply):
    """The last step confirms the order, or else compensates for the first step."""
    if reply["paid"]:
        service.send("order-status", order_id, "confirmed")
    else:
        item = reply["order"]["item"]
        service.save(item, service.state[item] + 1)
        service.send("order-status", order_id, "cancelled: payment declined, item back in stock")


service.run({"new-orders": on_order, "payment-replies": on_payment})
