"""The payment service owns the customers' credit. It charges for an order, or declines."""

from service import Service

service = Service("payments")


def on_request(order_id, order):
    credit = service.state.get(order["customer"], 0)
    paid = credit >= order["price"]
    if paid:
        service.save(order["customer"], credit - order["price"])
    service.send("payment-replies", order_id, {"paid": paid, "order": order})


service.run({"payment-requests": on_request})
