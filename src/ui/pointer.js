// Turns mouse, pen and touch events into gestures.

const MOVED = 4; // a pointer that moves less than this many pixels clicks

// Watches an element. `on` has these functions; x and y are pixels inside the element:
//
//   pan(pixels)                 dragged to the right by this many pixels, or scrolled sideways
//   zoom(factor, x)             the visible time range grows by this factor; the time at x does not move
//   tap(x, y)                   clicked
//   point(x, y), leave()        the mouse moves over the element, or leaves it
//   connect(from, to, event)    dragged from one button in the element to another one
export function watchPointer(element, on) {
  const pointers = new Map(); // the id of each pressed pointer -> its x
  let moved = 0, button = null;
  const place = (event) => {
    const box = element.getBoundingClientRect();
    return [event.clientX - box.left, event.clientY - box.top];
  };
  element.addEventListener("pointerdown", (event) => {
    button = event.target.closest("button");
    if (button) return;
    pointers.set(event.pointerId, event.clientX);
    moved = 0;
    element.setPointerCapture(event.pointerId);
  });
  element.addEventListener("pointermove", (event) => {
    if (!pointers.has(event.pointerId)) {
      if (event.pointerType === "mouse" && !event.target.closest("button")) on.point(...place(event));
      return;
    }
    const before = [...pointers.values()], way = event.clientX - pointers.get(event.pointerId);
    pointers.set(event.pointerId, event.clientX);
    moved += Math.abs(way);
    if (pointers.size === 2) {
      const [one, other] = pointers.values();
      const factor = Math.max(10, Math.abs(before[0] - before[1])) / Math.max(10, Math.abs(one - other));
      on.zoom(factor, (one + other) / 2 - element.getBoundingClientRect().left);
    } else if (moved > MOVED) {
      on.pan(way);
    }
  });
  const release = (event) => {
    const target = button && document.elementFromPoint(event.clientX, event.clientY)?.closest("button");
    // `connect` is deferred, because the click event that follows would close any menu that `connect` has opened.
    if (target && target !== button && element.contains(target)) setTimeout(on.connect, 0, button, target, event);
    button = null;
    if (pointers.delete(event.pointerId) && moved <= MOVED && event.type === "pointerup") on.tap(...place(event));
  };
  element.addEventListener("pointerup", release);
  element.addEventListener("pointercancel", release);
  element.addEventListener("pointerleave", () => on.leave());
  element.addEventListener("wheel", (event) => {
    const isSideways = event.shiftKey || Math.abs(event.deltaX) > Math.abs(event.deltaY);
    if (!isSideways && !event.ctrlKey && !event.metaKey) return; // scrolls the page
    event.preventDefault();
    if (isSideways) on.pan(-(event.deltaX || event.deltaY));
    else on.zoom(1.0025 ** event.deltaY, place(event)[0]);
  }, { passive: false });
}
