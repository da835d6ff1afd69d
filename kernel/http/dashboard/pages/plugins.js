// Plugins: which of them is slow, and where each one is used.

import { read } from '../documents.js';
import { h } from '../dom.js';
import { bytes, capital, count, nanos, rounded, shortened } from '../format.js';
import {
  actions,
  badge,
  empty,
  facts,
  faint,
  hero,
  link,
  loadedPage,
  message,
  meter,
  name,
  paged,
  section,
  table,
} from '../parts.js';
import { names, page } from '../route.js';
import { folkmoot } from '../shell.js';

/** @import { Plugin, Plugins, Usage } from '../api.js' */
/** @import { Child } from '../dom.js' */
/** @import { Column, Tone } from '../parts.js' */
/** @typedef {Usage & {each: number, perSecond?: number, share?: number}} Measured */

/** The share of the leader's time from which a recipe delays the other writes noticeably. */
const BUSY = 0.25;

/** @param {import('../route.js').Route} route */
export function plugins({ parts: [digest] }) {
  const resource = read.plugins();
  if (!digest) return loadedPage(resource, ['Plugins'], (all) => list(all, measured(resource)));
  const top = link(page(['plugins']), 'Plugins');
  return loadedPage(resource, [top, 'Plugin'], ({ installed }) => {
    const plugin = installed.find((plugin) => plugin.digest === digest);
    return plugin ? one(plugin, top) : hero({ trail: [top], tone: 'quiet', title: 'This plugin is not installed' });
  });
}

/** @param {Usage} usage */
const keyOf = (usage) => `${usage.mount} ${usage.plugin}`;

/**
 * Returns the use of each plugin, slowest first, with its rates between the last two documents.
 * @param {import('../store.js').Resource<Plugins>} resource
 * @returns {Measured[]}
 */
function measured({ data, at, before }) {
  // The totals begin again with each leader.
  const earlier = before?.data.usage?.term === data?.usage?.term ? before : undefined;
  const all = (data?.usage?.plugins ?? []).map((usage) => {
    const each = usage.nanos / Math.max(1, usage.calls + usage.events);
    if (!earlier) return { ...usage, each };
    const old = earlier.data.usage?.plugins.find((old) => keyOf(old) === keyOf(usage));
    const rate = (/** @type {'calls' | 'nanos'} */ key) =>
      Math.max(0, usage[key] - (old?.[key] ?? 0)) / ((at - earlier.at) / 1000);
    return { ...usage, each, perSecond: rate('calls'), share: rate('nanos') / 1e9 };
  });
  return all.sort((one, other) => Number(other.throttled) - Number(one.throttled) || other.each - one.each);
}

/**
 * @param {Measured[]} recipes
 * @returns {{tone?: Tone, title: Child, lead: Child, worst?: Measured}}
 */
function verdict(recipes) {
  const busiest = recipes.toSorted((one, other) => (other.share ?? 0) - (one.share ?? 0))[0];
  const isBusy = (busiest?.share ?? 0) >= BUSY;
  const worst = isBusy && !recipes[0]?.throttled ? busiest : recipes[0];
  if (!worst || worst.nanos === 0)
    return {
      title: 'No calls of recipes to show',
      lead: 'A recipe that you may see appears here after its first call under this leader.',
    };
  const who = [name(worst.plugin), ' at ', name(worst.mount)];
  const each = `A call takes ${nanos(worst.each)} on average.`;
  if (worst.throttled)
    return {
      worst,
      tone: 'bad',
      title: [who, ' is throttled'],
      lead: `It is slow or faulty, so the leader refuses its calls for now. ${each}`,
    };
  if (isBusy)
    return {
      worst,
      tone: 'warn',
      title: [who, ' keeps the leader busy'],
      lead: `It takes ${percent(worst.share)} of the time, in which other writes wait. ${each}`,
    };
  return { worst, title: [who, ' is the slowest recipe'], lead: `${each} None of these recipes is throttled.` };
}

const percent = (share = 0) => `${(share * 100).toFixed(1)}\u00a0%`;

/** @param {string} path */
const mountLink = (path) => link(page(['recipes', ...names(path)]), name(path));

/**
 * @param {Measured[]} all
 * @param {string} parameter
 */
function usageTable(all, parameter) {
  const most = Math.max(...all.map((usage) => usage.each));
  /** @type {Column<Measured>[]} */
  const columns = [
    ['Mount', (usage) => usage.mount && mountLink(usage.mount)],
    ['Plugin', (usage) => name(usage.plugin)],
    ['State', (usage) => usage.throttled && badge('bad', 'Throttled')],
    ['Time for each call', (usage) => [meter(usage.each / most), nanos(usage.each)]],
    ['Calls', (usage) => usage.calls, 'number'],
    ['Events', (usage) => usage.mount && usage.events, 'number'],
    ['Rejected', (usage) => usage.mount && usage.rejections, 'number'],
    ['Faults', (usage) => (usage.faults ? badge('warn', usage.faults) : 0), 'number'],
    ['Calls/s now', (usage) => (usage.perSecond === undefined ? faint('…') : rounded(usage.perSecond)), 'number'],
    ['Time now', (usage) => (usage.share === undefined ? faint('…') : percent(usage.share)), 'number'],
  ];
  return paged(all, parameter, (rows) => table(rows, keyOf, columns));
}

/** @param {Plugin} plugin */
function uses({ mounts, groups }) {
  const groupLink = (/** @type {string} */ group) =>
    group ? link(page(['groups', group]), name(group)) : 'the default detector';
  const all = [...mounts.map(mountLink), ...groups.map(groupLink)];
  return all.length
    ? [all.slice(0, 6).map((one, index) => [index > 0 && ', ', one]), all.length > 6 && ` and ${all.length - 6} more`]
    : null;
}

/** @param {Plugin} plugin */
const kind = (plugin) => capital(plugin.world.replace('-', ' '));

/**
 * @param {Plugins} plugins
 * @param {Measured[]} all
 */
function list({ installed, usage, usage_error }, all) {
  const recipes = all.filter((one) => one.mount !== null && (one.nanos > 0 || one.throttled));
  const policies = all.filter((one) => one.mount === null);
  const { worst, ...answer } = usage
    ? verdict(recipes)
    : { title: 'The use of plugins is unknown', lead: message(usage_error ?? ''), worst: undefined };
  return [
    hero({ trail: ['Plugins'], ...answer }),
    recipes.length > 0 &&
      section(
        'Recipes',
        `Slowest first. Totals since the election of server ${usage?.leader}.`,
        usageTable(recipes, 'recipes'),
      ),
    policies.length > 0 &&
      section('Policies', 'They run beside the writes, and do not delay them.', usageTable(policies, 'policies')),
    section(
      'Installed',
      installed.length > 0 && count(installed.length, 'plugin'),
      installed.length === 0
        ? empty(
            'No plugins are installed',
            'The program contains the standard ones:',
            folkmoot('plugin install --standard'),
          )
        : paged(installed, 'installed', (rows) =>
            table(rows, (plugin) => `${plugin.name} ${plugin.digest}`, [
              ['Plugin', (plugin) => link(page(['plugins', plugin.digest]), name(plugin.name))],
              ['Version', (plugin) => plugin.version && name(plugin.version)],
              ['Kind', kind],
              ['Used by', uses, 'wide'],
              ['Digest', (plugin) => faint(name(plugin.digest.slice(0, 12)))],
              ['Size', (plugin) => bytes(plugin.size), 'number'],
            ]),
          ),
    ),
    actions([
      ['Follow these figures in a terminal.', folkmoot('plugin top')],
      worst?.mount
        ? ['Record the calls of that recipe, to replay them offline.', folkmoot('plugin record', [worst.mount])]
        : null,
    ]),
  ];
}

/**
 * Returns the operations in a plugin's description, which its author has written.
 * @param {Plugin} plugin
 * @returns {{name: string, summary: string}[]}
 */
function operations({ description }) {
  try {
    const all = /** @type {Record<string, unknown>[]} */ (JSON.parse(description).operations);
    return all.map(({ name, summary }) => ({ name: String(name), summary: String(summary ?? '') }));
  } catch {
    return [];
  }
}

/**
 * @param {Plugin} plugin
 * @param {Child} top
 */
function one(plugin, top) {
  const all = operations(plugin);
  const used = uses(plugin);
  const summary = (/** @type {string} */ text) =>
    h(
      'bdi',
      {},
      shortened(text, 1000)
        .split('`')
        .map((part, index) => (index % 2 ? h('code', {}, part) : part)),
    );
  return [
    hero({ trail: [top, name(plugin.name)], title: name(plugin.name) }),
    facts([
      ['Kind', kind(plugin)],
      ['Version', plugin.version && name(plugin.version)],
      ['Used by', used ?? 'Nothing that you may see'],
      ['Digest', name(plugin.digest)],
      ['Size', bytes(plugin.size)],
    ]),
    all.length > 0 &&
      section(
        'Operations',
        'As the plugin describes them.',
        paged(all, 'operations', (rows) =>
          table(rows, (one) => one.name, [
            ['Operation', (one) => name(one.name)],
            ['Summary', (one) => summary(one.summary), 'wide'],
          ]),
        ),
      ),
    (plugin.world === 'recipe' || !used) &&
      actions([
        plugin.world === 'recipe' && [
          'Mount it. Fill in the path.',
          folkmoot('mount add', ['/PATH', plugin.digest.slice(0, 12)]),
        ],
        !used && [
          'Remove it. The cluster refuses if it is in use.',
          folkmoot('plugin remove', [plugin.digest.slice(0, 12)]),
        ],
      ]),
  ];
}
