// Finds invalid quantities. Kubernetes' error for one has a regular expression, and no field.

const QUANTITY = /^[+-]?(\d+\.?\d*|\.\d+)([numkMGTPE]|[KMGTPE]i|[eE][+-]?\d+)?$/;
const RESOURCE_LISTS = "capacity|default|defaultRequest|hard|limits|max|min|podFixed|requests";
const QUANTITY_FIELD = new RegExp(
  `(^|\\.)((${RESOURCE_LISTS})\\.[^[]+|averageValue|divisor|sizeLimit)$`,
);

/**
 * Return the fields of an object that are no quantities, although they should be.
 * @param {any} value
 * @returns {{field: string, message: string}[]}
 */
export function invalidQuantities(value, field = "") {
  if (typeof value === "string") {
    if (!QUANTITY_FIELD.test(field) || QUANTITY.test(value)) return [];
    return [{ field, message: `"${value}" is not a quantity, such as 128Mi, 1G, 0.5 or 250m` }];
  }
  return Object.entries(value ?? {}).flatMap(([key, child]) => {
    const path = Array.isArray(value) ? `${field}[${key}]` : `${field}${field && "."}${key}`;
    return invalidQuantities(child, path);
  });
}
