// Suspects sessions that have been silent for a share of their timeout.

import { configuration, read, withTraceback, write } from './policy.js';

// The columns of the result.
const VERDICTS = {
  key: 'u64s',
  touch: 'u64s',
  suspicion: 'f64s',
  suspect: 'u32s',
  'hold-ms': 'u64s',
  why: 'strings',
};

// The configuration: the percentage of its timeout after which a silent session is suspected.
let settings = { percent: 50 };

// The policy. It keeps nothing but its configuration.
export const detector = {
  describe() {
    return JSON.stringify({
      name: 'my-plugin',
      version: '0.1.0',
      summary: 'Suspects sessions that have been silent for a share of their timeout.',
      needs: ['subjects.silent-ms'],
      configuration: {
        type: 'object',
        properties: { percent: { type: 'integer', minimum: 1, maximum: 100 } },
        additionalProperties: false,
      },
    });
  },

  configure(bytes) {
    withTraceback(() => {
      settings = configuration(bytes, settings);
    });
  },

  assess(tables) {
    return withTraceback(() => [write('verdicts', VERDICTS, read(tables).subjects.map(judge))]);
  },
};

// Returns the verdict about a session.
function judge(subject) {
  const silent = subject['silent-ms'];
  const timeout = subject['timeout-ms'];
  return {
    key: subject.key,
    touch: subject.touch,
    suspicion: silent / timeout,
    suspect: silent * 100 >= timeout * settings.percent ? 1 : 0,
    'hold-ms': 0,
    why: `silent for ${silent} ms`,
  };
}
