// Ranks the site's sections for a question, as `decube.manual.search` does for the command.
// The theme's own search needs every word of "how do I add a node", and has no weights. It only gets
// the queries that find nothing here, because it tolerates typos. `search_index.py` defines SETTINGS.
importScripts(SETTINGS.engine);

// The types of the theme's messages.
const [INDEX, QUERY, RESULT] = [0, 2, 3];
const RESULTS_MAX = 30;

const { weights } = SETTINGS;
const engine = self.onmessage;
const fillers = new Set(SETTINGS.fillers);
const synonyms = new Map(Object.entries(SETTINGS.synonyms));
const stem = new RegExp(SETTINGS.stem);
const wordPattern = new RegExp(SETTINGS.word, "gi");
let sections = [];

const termOf = (word) => (synonyms.get(word) ?? word).replace(stem, "$1$2");
const wordsOf = (text) => text.toLowerCase().match(wordPattern) ?? [];
// Spaces keep the positions, which the theme needs for its marks.
const withoutMarkup = (html) => html.replace(/<[^>]*>|&#?\w+;/g, (found) => " ".repeat(found.length));
const termsOfText = (html) => wordsOf(withoutMarkup(html)).map(termOf);

function termsOfQuestion(question) {
  const words = wordsOf(question);
  const subjects = words.filter((word) => !fillers.has(word));
  return [...new Set((subjects.length ? subjects : words).map(termOf))];
}

function count(item) {
  const frequencies = new Map();
  const add = (terms, weight) => terms.forEach((term) => frequencies.set(term, (frequencies.get(term) ?? 0) + weight));
  const words = termsOfText(item.text);
  add(words, 1 / (0.5 + (0.5 * words.length) / weights.usual_words));
  add(new Set(termsOfText(item.heading)), weights.heading);
  add(new Set(termsOfText(item.page)), weights.page);
  return frequencies;
}

function frequencyOf(section, term) {
  let sum = 0;
  for (const [word, frequency] of section.frequencies) {
    if (word.startsWith(term)) sum += frequency * (word === term ? 1 : weights.prefix);
  }
  return sum;
}

function rank(terms) {
  const results = sections.map((section, id) => ({ id, section, sum: 0, terms: 0 }));
  for (const term of terms) {
    const found = results.map((result) => [result, frequencyOf(result.section, term)]).filter(([, frequency]) => frequency);
    const rarity = Math.log(1 + sections.length / (1 + found.length));
    for (const [result, frequency] of found) {
      result.sum += (rarity * frequency) / (frequency + weights.saturation);
      result.terms += 1;
    }
  }
  const score = (result) => result.sum * Math.sqrt(result.terms) * result.section.weight;
  return results.filter((result) => result.terms).sort((a, b) => score(b) - score(a));
}

function mark(section, field, terms) {
  const ranges = [...withoutMarkup(section[field]).matchAll(wordPattern)]
    .filter(([word]) => terms.some((term) => termOf(word.toLowerCase()).startsWith(term)))
    .map(({ 0: word, index }) => ({ start: index, end: index + word.length, value: word.length }));
  return { field, value: { highlight: { ranges } } };
}

self.onmessage = (event) => {
  const { type, data } = event.data;
  if (type === INDEX) sections = data.items.map((item) => ({ ...item, frequencies: count(item) }));
  const terms = type === QUERY ? termsOfQuestion(data.input) : [];
  const items = rank(terms)
    .slice(0, RESULTS_MAX)
    .map(({ id, section }) => ({ id, matches: ["title", "text"].map((field) => mark(section, field, terms)) }));
  if (items.length) self.postMessage({ type: RESULT, data: { items, aggregations: [], pagination: { total: items.length } } });
  else engine(event);
};
