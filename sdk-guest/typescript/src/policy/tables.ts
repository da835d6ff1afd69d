// Converts between the kernel's tables of columns, and rows. `docs/internals/policy-tables.md` lists
// the columns.

/** The number that stands for no row, in a column with rows of another table. */
export const NONE = 0xffffffff;

/** The columns that need all of their 64 bits, and are therefore of the type `bigint`. */
const EXACT = new Set(['id', 'key', 'touch', 'server', 'seed', 'first', 'last', 'hash']);

export type ColumnType = 'u32s' | 'u64s' | 'f64s' | 'strings';
export type Cell = number | bigint | string;

export interface Table {
  name: string;
  rows: number;
  columns: { name: string; data: { tag: ColumnType | 'other'; val: ArrayLike<Cell> } }[];
}

/** The rows of each table, with their cells by the name of the column in camel case. */
export type Rows = Record<string, Record<string, Cell>[]>;

export function readTables(tables: Table[]): Rows {
  const result: Rows = {};
  for (const table of tables) {
    const rows = Array.from({ length: table.rows }, (): Record<string, Cell> => ({}));
    for (const { name, data } of table.columns.filter(({ data }) => data.tag !== 'other')) {
      const key = name.replace(/-(.)/g, (_, first: string) => first.toUpperCase());
      const convert = converter(name, data.tag);
      rows.forEach((row, index) => {
        row[key] = convert(data.val[index] as Cell);
      });
    }
    result[table.name] = rows;
  }
  return result;
}

function converter(column: string, type: string): (cell: Cell) => Cell {
  if (type === 'u32s') {
    // These cells arrive with a sign, so that `NONE` would be -1.
    return (cell) => (cell as number) >>> 0;
  }
  return type === 'u64s' && !EXACT.has(column) ? Number : (cell) => cell;
}

/** Creates a table from its rows, and the type of each column. */
export function writeTable<Column extends string>(
  name: string,
  types: Record<Column, ColumnType>,
  rows: Record<NoInfer<Column>, Cell>[],
): Table {
  const columns = (Object.keys(types) as Column[]).map((column) => {
    const cells = rows.map((row) => row[column]);
    return toColumn(column, types[column], cells);
  });
  return { name, rows: rows.length, columns };
}

/** Adds a column of lists as two columns: all elements, and the offset of each list. */
export function addLists(table: Table, name: string, type: ColumnType, lists: Cell[][]): void {
  let offset = 0;
  const offsets = [0, ...lists.map((list) => (offset += list.length))];
  table.columns.push(toColumn(name, type, lists.flat()));
  table.columns.push(toColumn(`${name}.offsets`, 'u32s', offsets));
}

function toColumn(name: string, tag: ColumnType, cells: Cell[]): Table['columns'][number] {
  return { name, data: { tag, val: tag === 'u64s' ? cells.map(toU64) : cells } };
}

/** A number is a duration. A negative one must not wrap around to the longest. */
function toU64(cell: Cell): bigint {
  return BigInt(typeof cell === 'number' ? Math.max(Math.ceil(cell), 0) : cell);
}
