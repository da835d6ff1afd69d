"""A stock of items. `add` puts items in, and `take` takes them out, if there are enough."""

from folkmoot_sdk import Context, Recipe, Rejection, Unsigned, operation

# The node below the mount that holds the number of items. Clients can read and watch it.
STOCK = "stock"
STOCK_MAX = 2**64 - 1


class Stock(Recipe, name="my-plugin", version="0.1.0"):
    """The recipe. It keeps its state in the tree, never in this object."""

    @operation
    def add(self, cx: Context, amount: Unsigned) -> Unsigned:
        """Adds `amount`, and replies with the new stock."""
        stock = min((cx.tree.read(STOCK, int) or 0) + amount, STOCK_MAX)
        cx.tree.write(STOCK, stock)
        return stock

    @operation(rejects=["too-few"])
    def take(self, cx: Context, amount: Unsigned) -> Unsigned:
        """Takes `amount`, and replies with the new stock."""
        stock = cx.tree.read(STOCK, int) or 0
        if amount > stock:
            raise Rejection("too-few", f"{amount} are wanted, but the stock is {stock}")
        cx.tree.write(STOCK, stock - amount)
        return stock - amount
