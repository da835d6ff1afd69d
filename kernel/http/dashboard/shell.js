// Commands for an operator to paste into a shell.

/** Characters that a terminal would obey, or that would hide a part of the command. */
const INVISIBLE = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/u;

/**
 * Quotes a text, so that a shell passes it on as one argument.
 * @param {string} text
 */
export function quote(text) {
  if (/^[\w@+:,./-]+$/.test(text)) return text;
  if (!INVISIBLE.test(text)) return `'${text.replace(/['\\]/g, "'\\$&'")}'`;
  const escape = (/** @type {number} */ byte) => `\\${byte.toString(8).padStart(3, '0')}`;
  return `$'${text.replace(/[^\w ,./-]/gu, (rare) => [...new TextEncoder().encode(rare)].map(escape).join(''))}'`;
}

/**
 * Returns a command line of `folkmoot`.
 * @param {string} words The subcommand. It is not quoted.
 * @param {(string | number)[]} [operands]
 * @param {string} [options] They are not quoted.
 */
export function folkmoot(words, operands = [], options = '') {
  const quoted = operands.map((operand) => quote(String(operand)));
  const looksLikeOption = operands.some((operand) => String(operand).startsWith('-'));
  const rest = looksLikeOption ? [options, '--', ...quoted] : [...quoted, options];
  return ['folkmoot', words, ...rest].filter(Boolean).join(' ');
}
