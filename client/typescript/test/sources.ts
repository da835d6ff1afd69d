import { fileURLToPath } from 'node:url';

/** The root of the repository. The compiled tests are in `client/typescript/build/test`. */
export const sources =
  process.env.FOLKMOOT_SOURCES ?? fileURLToPath(new URL('../../../..', import.meta.url));
