/** Scripts that run inside the simulator page and report what a visitor would see. */

/**
 * Runs before the page loads. It records the labels in the diagram's latest frame, and the state
 * that the stage opened in.
 */
export const WATCH = `
  const { fillText, setTransform } = CanvasRenderingContext2D.prototype;
  window.drawn = [];
  CanvasRenderingContext2D.prototype.setTransform = function (...values) {
    window.drawn = [];
    setTransform.apply(this, values);
  };
  CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
    const { width, actualBoundingBoxAscent: above, actualBoundingBoxDescent: below } = this.measureText(text);
    window.drawn.push({ text, x, y: y - above, width, height: above + below });
    fillText.call(this, text, x, y);
  };
  new MutationObserver((_, observer) => {
    if (!document.querySelector('.map > *')) return;
    observer.disconnect();
    window.opening = {
      atMs: document.querySelector('.scrubber').valueAsNumber,
      tone: document.querySelector('.sentence').dataset.tone,
      troubled: document.querySelectorAll('.member:is(.paused, .crashed, .cut)').length,
    };
  }).observe(document, { childList: true, subtree: true });`;

export const BEGAN_HEALTHY = `opening.tone === 'healthy' && opening.troubled === 0`;
export const HAS_PLAYED = `document.querySelector('.scrubber').valueAsNumber > opening.atMs`;

/**
 * Returns the layout problems that are currently visible. Each message starts with its category.
 */
export const FIND_FAULTS = `(async () => {
  await new Promise(requestAnimationFrame);
  const all = (selector) => [...document.querySelectorAll(selector)];
  const faults = [];

  const labels = [];
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  for (let node; (node = texts.nextNode()); ) {
    const element = node.parentElement;
    if (!node.data.trim() || element.closest('select, noscript, .unseen')) continue;
    const range = new Range();
    range.selectNode(node);
    for (const box of range.getClientRects()) labels.push({ text: node.data, element, box });
  }
  const canvas = document.querySelector('.diagram canvas').getBoundingClientRect();
  for (const { text, x, y, width, height } of drawn) {
    labels.push({ text, box: new DOMRect(canvas.x + x, canvas.y + y, width, height) });
  }

  const overlap = (a, b) =>
    Math.min(a.right, b.right) - Math.max(a.left, b.left) > 1 && Math.min(a.bottom, b.bottom) - Math.max(a.top, b.top) > 1;
  const shapes = all('.full .member button, .resource, .transit');
  for (const [i, { text, element, box }] of labels.entries()) {
    for (const other of labels.slice(0, i)) {
      if (overlap(box, other.box)) faults.push('overlap: "' + text + '" and "' + other.text + '"');
    }
    if (!element?.closest('.label')) continue;
    if (shapes.some((shape) => overlap(box, shape.getBoundingClientRect()))) faults.push('overlap: "' + text + '" and a shape');
  }

  const symbol = /[\\p{Extended_Pictographic}\\p{Other_Symbol}]/u;
  const found = symbol.exec(document.body.textContent + drawn.map(({ text }) => text));
  if (found) faults.push('emoji: ' + found[0]);

  const within = (box, { left, top, right, bottom }) =>
    box.left >= left && box.top >= top && box.right <= right && box.bottom <= bottom;
  const screen = new DOMRect(0, 0, innerWidth, innerHeight);
  const stage = document.querySelector('.map').getBoundingClientRect();
  for (const selector of ['.member button, .regions canvas, .queue .token', '.side > .result', '.sentence']) {
    if (all(selector).length === 0) faults.push('outside: no ' + selector);
  }
  if (all('.resource').length !== all('.mark').length) faults.push('outside: no .mark');
  if (!document.querySelector('.sentence').textContent) faults.push('outside: no sentence');
  const ledger = innerWidth >= 1280 ? ', .ledger li, .measurements li, .actions' : '';
  for (const element of all('.member button, .label, .resource, .transit, .regions > *, .tally, .queue :is(rect, text), .side > .result, .sentence' + ledger)) {
    const box = element.getBoundingClientRect();
    const isShown = within(box, screen) && (!element.closest('.map') || within(box, stage));
    if (!isShown) faults.push('outside: ' + (element.ariaLabel ?? element.textContent));
  }
  const main = document.querySelector('main');
  if (main.scrollTop > 0 || main.scrollWidth > main.clientWidth) faults.push('outside: the page scrolls');
  return faults;
})()`;

/** Stops playback at a point between 0 (the start of the run) and 1 (the end). */
export const stopAt = (share: number): string => `{
  const slider = document.querySelector('.scrubber');
  slider.value = ${share} * slider.max;
  slider.dispatchEvent(new Event('input', { bubbles: true }));
}`;
