// Kubernetes' quantities of resources.

const DECIMAL_POWERS = { n: -3, u: -2, m: -1, "": 0, k: 1, M: 2, G: 3, T: 4, P: 5, E: 6 };

/** Return the number of a quantity such as 250m or 64Mi. */
export function quantity(text = "0") {
  const [, number, prefix = "", binary] = /^(.*?)([numkKMGTPE])?(i)?$/.exec(text) ?? [];
  return Number(number) * (binary ? 1024 : 1000) ** DECIMAL_POWERS[prefix === "K" ? "k" : prefix];
}
