// Suspects sessions that have been silent for a share of their timeout.

import { configuration, failureDetector, s } from '@folkmoot/sdk';

const settings = configuration({
  // The percentage of its timeout after which a silent session is suspected.
  percent: s.integer({ min: 1, max: 100 }).default(50),
});

// The policy keeps nothing but its configuration.
export default failureDetector({
  name: 'my-plugin',
  version: '0.1.0',
  summary: 'Suspects sessions that have been silent for a share of their timeout.',
  needs: ['subjects.silent-ms'],
  configuration: settings,

  assess({ subjects }) {
    return subjects.map((subject) => ({
      subject,
      suspicion: subject.silentMs / subject.timeoutMs,
      suspect: subject.silentMs * 100 >= subject.timeoutMs * settings.value.percent,
      why: `silent for ${subject.silentMs} ms`,
    }));
  },
});
