// The recipe of `src/lib.rs`, in JavaScript. Copy it into a project of `folkmoot plugin new`.

import { callers, operation, recipe, Rejection, s } from '@folkmoot/sdk';

/** The node with the identity whose proposal waits for its approval. */
const PROPOSER = 'proposer';

export default recipe({
  name: 'four-eyes',
  version: '0.1.0',
  operations: {
    propose: operation({
      summary: 'Makes a proposal, and replies with the caller.',
      replies: s.string(),
      rejects: ['pending'],
      run(cx) {
        if (cx.tree.exists(PROPOSER)) {
          throw new Rejection('pending', 'another proposal waits for its approval');
        }
        const identity = callers.identity(cx.caller) ?? '';
        cx.tree.create(PROPOSER, identity);
        return identity;
      },
    }),

    approve: operation({
      summary: 'Approves it, and replies with the proposer.',
      replies: s.string(),
      rejects: ['no-approver', 'no-proposal'],
      run(cx) {
        const identity = callers.identity(cx.caller);
        if (!callers.hasRole(cx.caller, 'approver')) {
          throw new Rejection('no-approver', `${identity} needs the role approver`);
        }
        const proposer = cx.tree.node(PROPOSER)?.text();
        if (proposer === undefined || proposer === identity) {
          throw new Rejection('no-proposal', 'nobody else has made a proposal');
        }
        cx.tree.delete(PROPOSER);
        return proposer;
      },
    }),
  },
});
