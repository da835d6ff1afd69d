// The recipe of `src/lib.rs`, in JavaScript. Copy it into a project of `folkmoot plugin new`.

import { hasRole, identity } from 'folkmoot:access/callers@0.1.0';
import * as tree from 'folkmoot:plugin/tree@0.1.0';

const PROPOSER = 'proposer';

export const guest = {
  describe() {
    return JSON.stringify({
      name: 'four-eyes',
      version: '0.1.0',
      state_version: 1,
      operations: [{ name: 'propose' }, { name: 'approve' }],
    });
  },

  configure() {},

  /**
   * @param {import('folkmoot:plugin/guest@0.1.0').Context} context
   * @param {string} operation
   * @returns {import('folkmoot:plugin/guest@0.1.0').Outcome}
   */
  invoke({ session }, operation) {
    const caller = session && identity(session);
    if (!session || !caller) {
      throw rejection('no-caller', 'the caller is unknown');
    }
    const proposer = tree.statOf(PROPOSER) ? decode(tree.get(PROPOSER).data) : null;
    if (operation === 'propose') {
      if (proposer) {
        throw rejection('pending', 'another proposal waits for its approval');
      }
      tree.create(PROPOSER, encode(caller));
      return { tag: 'reply', val: encode(JSON.stringify(caller)) };
    }
    if (operation !== 'approve') {
      throw rejection('unknown-operation', `unknown operation ${operation}`);
    }
    if (!hasRole(session, 'approver')) {
      throw rejection('no-approver', `${caller} needs the role approver`);
    }
    if (!proposer || proposer === caller) {
      throw rejection('no-proposal', 'nobody else has made a proposal');
    }
    tree.delete(PROPOSER, undefined);
    return { tag: 'reply', val: encode(JSON.stringify(proposer)) };
  },

  onEvent() {},

  migrate() {},
};

/**
 * @param {string} code
 * @param {string} message
 */
function rejection(code, message) {
  return { code, message, details: [] };
}

/** @param {Uint8Array} bytes */
function decode(bytes) {
  return decodeURIComponent(escape(String.fromCharCode(...bytes)));
}

/** @param {string} text */
function encode(text) {
  return Uint8Array.from(unescape(encodeURIComponent(text)), (char) => char.charCodeAt(0));
}
