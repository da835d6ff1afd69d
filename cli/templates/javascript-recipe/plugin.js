// A stock of items. `add` puts items in, and `take` takes them out, if there are enough.

import { operation, recipe, Rejection, s } from '@folkmoot/sdk';

/** The node below the mount that holds the number of items. Clients can read and watch it. */
const STOCK = 'stock';
const Count = s.integer({ min: 0 });

// The recipe keeps its state in the tree, never in variables.
export default recipe({
  name: 'my-plugin',
  version: '0.1.0',
  operations: {
    add: operation({
      summary: 'Adds `amount`, and replies with the new stock.',
      takes: { amount: Count },
      replies: Count,
      rejects: ['too-many'],
      run(cx, { amount }) {
        const stock = (cx.tree.readJson(STOCK, Count) ?? 0) + amount;
        if (!Number.isSafeInteger(stock)) {
          throw new Rejection('too-many', 'the stock would reach 2^53');
        }
        cx.tree.writeJson(STOCK, stock);
        return stock;
      },
    }),

    take: operation({
      summary: 'Takes `amount`, and replies with the new stock.',
      takes: { amount: Count },
      replies: Count,
      rejects: ['too-few'],
      run(cx, { amount }) {
        const stock = cx.tree.readJson(STOCK, Count) ?? 0;
        if (amount > stock) {
          throw new Rejection('too-few', `${amount} are wanted, but the stock is ${stock}`);
        }
        cx.tree.writeJson(STOCK, stock - amount);
        return stock - amount;
      },
    }),
  },
});
