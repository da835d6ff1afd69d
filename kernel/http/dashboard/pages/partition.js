// One partition: why it is where it is, and why it moves.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { capital, number, sentence } from '../format.js';
import {
  actions,
  age,
  badge,
  facts,
  faint,
  findings,
  hero,
  icon,
  link,
  loadedPage,
  name,
  paged,
  section,
  table,
} from '../parts.js';
import { isCatchUp, isQueued } from '../pictures/map.js';
import { page } from '../route.js';
import { folkmoot } from '../shell.js';

/** @import { Explanation, MoveStep, Partition } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Tone } from '../parts.js' */

/**
 * @param {string} group
 * @param {string} id
 */
export function partition(group, id) {
  const trail = [link(page(['groups']), 'Groups'), link(page(['groups', group]), name(group)), `Partition ${id}`];
  return loadedPage(read.explanation(group, id), trail, (explanation) => explained(group, explanation, trail));
}

/**
 * @param {Explanation} explanation
 * @returns {{tone: Tone, title: Child}}
 */
function verdict({ partition: { partition, owner, movement }, queued_replicas, partitions_below_minimum }) {
  const [subject, next] = [`Partition ${partition}`, movement?.target[0]];
  if (!owner?.lives) return { tone: 'bad', title: `${subject} has no owner` };
  if (partitions_below_minimum.length) return { tone: 'bad', title: `${subject} takes no writes` };
  if (movement && !next) return { tone: 'moving', title: `${subject} is being dropped` };
  if (next && next !== owner.member)
    return { tone: 'moving', title: [`${subject} is moving from `, name(owner.member), ' to ', name(next)] };
  return {
    tone: movement || queued_replicas.length ? 'moving' : 'good',
    title: [`${subject} is on `, name(owner.member)],
  };
}

/**
 * Shows the steps of a move that changes the owner.
 * @param {Partition} partition
 */
function steps({ owner, movement }) {
  const next = movement?.target[0];
  if (!movement || !next || !owner?.lives || next === owner.member) return null;
  const reached = movement.phase === 'preparing' ? 0 : 1;
  const all = [
    ['Prepare', [name(next), ' catches up.']],
    ['Revoke', [name(owner.member), ' finishes its work, and releases it.']],
    ['Promote', [name(next), ' gets a new token.']],
  ];
  return h(
    'ol.steps',
    { 'aria-label': 'Steps of the move' },
    all.map(([title, text], index) =>
      h(
        'li',
        {
          class: index < reached ? 'good' : index === reached ? 'moving' : 'quiet',
          'aria-current': index === reached && 'step',
        },
        h('strong', {}, index <= reached && icon(index < reached ? 'good' : 'moving'), ' ', title),
        h('p.faint', {}, text),
      ),
    ),
  );
}

/**
 * @param {string} group
 * @param {Explanation} explanation
 * @param {Child[]} trail
 */
function explained(group, explanation, trail) {
  const { partition, members, members_total, keys, why_here, why_moving, history } = explanation;
  const { partition: id, owner, movement } = partition;
  const memberLink = (/** @type {string} */ member) => link(page(['groups', group], { member }), name(member));
  const reasons = (/** @type {Tone} */ tone, /** @type {string[]} */ all) => findings(all.map((text) => [tone, text]));
  const has = (/** @type {Explanation['members'][number]} */ { member, has }) => {
    const replica = partition.replicas.find((replica) => replica.member === member);
    if (isQueued(explanation, id, member)) return 'Replica, waiting to catch up';
    return has === 'replica' && replica
      ? `Replica, ${!replica.lives ? 'gone' : replica.ready ? 'ready' : 'catching up'}`
      : has && h('strong', {}, capital(has));
  };
  const candidates = members.toSorted((one, other) => Number(!one.has) - Number(!other.has));
  const catchesUp = !movement || isCatchUp(movement);
  const began = movement && !catchesUp && history.find((step) => step.zxid === movement.id && step.step === 'began');
  const lead = began && ['The move began ', age(began.at_ms), '. ', began.says && ['Explanation: ', name(began.says)]];
  return [
    hero({ trail, ...verdict(explanation), lead }),
    steps(partition),
    h(
      'div.beside',
      {},
      h(
        'div',
        {},
        why_moving.length > 0 &&
          section(catchesUp ? 'Catching up' : 'Why it is moving', null, reasons('moving', why_moving)),
        section(owner?.lives ? 'Why it is here' : 'Why it has no owner', null, reasons('quiet', why_here)),
        section(
          'Partition',
          null,
          facts([
            ['Keys', name(keys)],
            [
              'Owner',
              owner && [memberLink(owner.member), faint(owner.lives ? ` with token ${owner.token}` : ' has gone')],
            ],
            ['Label', partition.label && name(partition.label)],
            ['Pinned to', partition.pin && memberLink(partition.pin)],
            ['Allowed on', partition.allowed.length > 0 && name(partition.allowed.join(', '))],
            ['Frozen', partition.frozen && 'Yes: the policy leaves it where it is'],
            ['Weight', partition.weights.map(number).join(' / ')],
            ['Cost of a move', partition.move_cost],
          ]),
        ),
      ),
      section(
        'Who can own it',
        members.length < members_total && `${members.length} of ${number(members_total)} members`,
        paged(candidates, 'members', (rows) =>
          table(rows, ({ member }) => member, [
            ['Member', ({ member }) => memberLink(member)],
            ['Has it', has],
            [
              'Can own it',
              ({ reasons_against: against }) =>
                against.length
                  ? [badge('warn', 'No.'), ' ', faint(against.map(sentence).join(' '))]
                  : badge('good', 'Yes'),
              'wide',
            ],
          ]),
        ),
      ),
    ),
    lastMoves(history),
    actions([
      movement?.phase === 'preparing' &&
        !catchesUp && ['Cancel the move.', folkmoot('partition cancel', [group, id], `--move ${movement.id}`)],
      !movement && [
        'Move it. Fill in the new owner: present replicas keep the other places.',
        folkmoot('partition move', [group, id, 'MEMBER']),
      ],
      partition.frozen
        ? ['Let the policy move it again.', folkmoot('partition unfreeze', [group, id])]
        : ['Keep it where it is.', folkmoot('partition freeze', [group, id])],
      partition.pin !== null && ['Unpin it.', folkmoot('partition pin', [group, id])],
    ]),
  ];
}

/** @type {Record<string, string>} */
const STEPS = {
  began: 'Move began',
  promoted: 'New owner',
  ended: 'Replicas changed',
  cancelled: 'Move cancelled',
  'data-lost': 'Data lost',
};

/** @param {MoveStep[]} history */
const lastMoves = (history) =>
  history.length > 0 &&
  section(
    'Last moves',
    'As this server has seen them since its start.',
    table(history, ({ zxid, step }) => `${zxid} ${step}`, [
      ['When', ({ at_ms }) => age(at_ms)],
      ['Step', ({ step }) => STEPS[step] ?? step],
      ['From', ({ from }) => from && name(from)],
      ['To', ({ to }) => name(to.join(', '))],
      ['Reason', ({ reason }) => capital(reason)],
      ['Explanation', ({ says }) => says && name(says), 'wide'],
      ['Zxid', ({ zxid }) => String(zxid), 'number'],
    ]),
  );
