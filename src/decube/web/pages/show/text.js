// Text of programs and users, made safe to read: no character may hide or reorder others.

const CONTROL_PICTURES = 0x2400;
const INVISIBLE = /[^\P{Cc}\t\n]|[\p{Bidi_Control}\p{Zl}\p{Zp}]/gu;

/** Replace control characters by symbols, such as ␍ or <U+202E>. @param {string} text */
export function visible(text) {
  return text.replace(INVISIBLE, (character) => {
    const code = character.charCodeAt(0);
    if (character < " ") return String.fromCharCode(CONTROL_PICTURES + code);
    return `<U+${code.toString(16).toUpperCase().padStart(4, "0")}>`;
  });
}
