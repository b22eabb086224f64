// The rendering library of all views: `html` templates without a compiler, and hooks.

import { useLayoutEffect, useRef } from "../libraries/hooks.js";
import htm from "../libraries/htm.js";
import { h } from "../libraries/preact.js";

export {
  useCallback,
  useEffect,
  useLayoutEffect,
  useMemo,
  useRef,
  useState,
} from "../libraries/hooks.js";
export { Fragment, render } from "../libraries/preact.js";

export const html = htm.bind(h);

/** Return a function that tells whether the component is still shown, for the end of a request. */
export function useIsMounted() {
  const isMounted = useRef(true);
  useLayoutEffect(() => {
    return () => {
      isMounted.current = false;
    };
  }, []);
  return () => isMounted.current;
}

/** A reference that focuses its element when it appears. @param {HTMLElement | null} element */
export function focused(element) {
  element?.focus();
}
