// Filters and sorts the rows of a table, fast when only few of them changed since the last time.

/** @template T @typedef {import("./table.js").Column<T>} Column */

const ORDER = new Intl.Collator("en", { numeric: true });

/** @template T */
export class Ordering {
  /** @type {WeakMap<any, string>} the search text of each row; a changed row is a new object */
  #texts = new WeakMap();
  /** @type {Column<T>[]} */
  #columns = [];
  /** @type {Map<string, number>} by key */
  #positions = new Map();
  #sorting = "";

  /** @param {(row: T) => string} keyOf */
  constructor(keyOf) {
    this.keyOf = keyOf;
  }

  /**
   * @param {T[]} rows
   * @param {Column<T>[]} columns
   * @param {{search: string, column: string, isDown: boolean}} options
   */
  apply(rows, columns, { search, column: name, isDown }) {
    if (columns !== this.#columns) {
      this.#columns = columns;
      this.#texts = new WeakMap();
    }
    const words = search.toLowerCase().split(/\s+/).filter(Boolean);
    const matching = words.length
      ? rows.filter((row) => words.every((word) => this.#textOf(row).includes(word)))
      : rows;
    const column = columns.find((candidate) => candidate.name === name);
    return column ? this.#sorted(matching, column, isDown) : matching;
  }

  /** @param {T} row */
  #textOf(row) {
    let text = this.#texts.get(row);
    if (text === undefined) {
      const values = this.#columns.map((column) => column.text?.(row) ?? column.value(row));
      text = values.join(" ").toLowerCase();
      this.#texts.set(row, text);
    }
    return text;
  }

  /** @param {T[]} rows @param {Column<T>} column @param {boolean} isDown */
  #sorted(rows, column, isDown) {
    const sorting = `${column.name} ${isDown}`;
    // Most rows stay where they were, and a list that is nearly sorted takes a tenth of the time.
    const start = sorting === this.#sorting ? this.#asBefore(rows) : rows;
    const direction = isDown ? -1 : 1;
    const values = start.map((row) => ({ row, value: column.value(row) }));
    values.sort(({ value: a }, { value: b }) => {
      const isMissing = [a, b].map(Number.isNaN);
      // Without a number they are last in both directions: comparing NaN would leave all in disorder.
      if (isMissing[0] || isMissing[1]) return Number(isMissing[0]) - Number(isMissing[1]);
      return typeof a === "number" && typeof b === "number"
        ? direction * (a - b)
        : direction * ORDER.compare(String(a), String(b));
    });
    this.#sorting = sorting;
    this.#positions = new Map(values.map(({ row }, position) => [this.keyOf(row), position]));
    return values.map(({ row }) => row);
  }

  /** @param {T[]} rows */
  #asBefore(rows) {
    /** @type {T[]} */
    const previous = new Array(this.#positions.size);
    /** @type {T[]} */
    const added = [];
    for (const row of rows) {
      const position = this.#positions.get(this.keyOf(row));
      if (position === undefined) added.push(row);
      else previous[position] = row;
    }
    return [...previous.filter((row) => row !== undefined), ...added];
  }
}
