import assert from 'node:assert/strict';
import { test } from 'node:test';

import { s, toJson, type Infer, type Schema } from '@folkmoot/sdk';

const Job = s.object({
  name: s.string({ min: 1, max: 2 }),
  size: s.integer({ min: 0, max: 9 }).default(3),
  mode: s.enum('fast', 'safe').optional(),
  tags: s.array(s.object({ weight: s.number() }), { max: 2 }).default([]),
});

test('one definition gives the type and the value', () => {
  const job: Infer<typeof Job> = Job.parse('{"name": "😀😀", "mode": null}');
  const typed: { name: string; size: number; mode?: 'fast' | 'safe' } = job;
  assert.deepEqual(typed, { name: '😀😀', size: 3, tags: [] });
  // @ts-expect-error The field is misspelt.
  assert.equal(job.nmae, undefined);
});

test('a default is not shared between calls', () => {
  Job.parse('{"name": "a"}').tags.push({ weight: 1 });
  assert.deepEqual(Job.parse('{"name": "a"}').tags, []);
});

test('a mismatch names its place', () => {
  const cases: [string, string][] = [
    ['[]', 'the value must be an object'],
    ['{}', 'name is missing'],
    ['{"name": ""}', 'name must have at least 1 characters'],
    ['{"name": "abc"}', 'name must have at most 2 characters'],
    ['{"name": "\\ud800"}', 'name must be a string of Unicode characters'],
    ['{"name": "a", "size": 10}', 'size must be at most 9'],
    ['{"name": "a", "size": 1.5}', 'size must be an integer below 2^53'],
    ['{"name": "a", "mode": "slow"}', 'mode must be one of fast, safe'],
    ['{"name": "a", "tags": [{"weight": 1}, {"weight": 1e999}]}', 'tags.1.weight must be a number'],
    ['{"name": "a", "__proto__": {}}', '__proto__ is unknown'],
  ];
  for (const [json, problem] of cases) {
    assert.throws(() => Job.parse(json, 'bad', 'job'), { code: 'bad', message: `job: ${problem}` });
  }
  assert.throws(() => Job.parse('nonsense'), { code: 'bad-value' });
  assert.throws(() => Job.parse(undefined), { code: 'bad-value' });
});

test('the JSON Schema accepts the same values', () => {
  const json = (schema: Schema<unknown, unknown>) => JSON.parse(toJson(schema.json));
  assert.deepEqual(json(Job).required, ['name']);
  assert.deepEqual(json(Job).properties.mode, {
    type: ['string', 'null'],
    enum: ['fast', 'safe', null],
  });
  assert.deepEqual(json(s.record(s.u64().nullable())), {
    type: 'object',
    additionalProperties: { type: ['integer', 'null'], minimum: 0 },
  });
});

test('any key of a record is an ordinary one', () => {
  const record = s.record(s.integer()).parse('{"__proto__": 1}');
  assert.deepEqual([record['__proto__'], record['constructor']], [1, undefined]);
});

test('integers keep all of their 64 bits', () => {
  const schema = s.object({ ids: s.array(s.u64()), note: s.string(), load: s.number() });
  const json = '{"ids":[1,18446744073709551615],"note":"\\" 9007199254740993","load":1.5}';
  assert.deepEqual(schema.parse(json).ids, [1n, 2n ** 64n - 1n]);
  assert.equal(toJson(schema.parse(json)), json);
  for (const bad of ['18446744073709551616', '1e30', '-1', '1.5', '"1"']) {
    assert.throws(() => s.u64().parse(bad), { code: 'bad-value' }, bad);
  }
});
