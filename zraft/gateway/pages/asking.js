// Keeps one part of the page fresh, by asking the gateway again and again.

import {addressOf, byId, say} from './elements.js';

const PATIENCE_MS = 20000;
const AGAIN_MS = 2000;
const DENIED_MS = 60000; // The leader logs each refusal.
export const SIGNED_OUT = 'Your sign-in is no longer valid.';

// Returns the status of the answer, with what was `found`, or the `reason` of a failure. Without an answer, the status is 0.
export async function get(path, signal, {hasBody = true} = {}) {
  try {
    const answer = await fetch(addressOf(path), {signal});
    const {status} = answer;
    if (answer.ok) return {status, found: await (hasBody ? answer.json() : answer.body.cancel())};
    const isOwn = answer.headers.get('Content-Type') === 'application/json'; // A proxy has pages of its own.
    return {status, reason: (isOwn && (await answer.json()).error) || `status ${status}`};
  } catch (error) {
    return {status: 0, reason: error.message};
  }
}

export class Asking {
  #name;
  #options;
  #draw;
  #round = null; // Ends the request in flight, and those after it; null while nothing is asked.
  #timer = 0;

  // `name` is that of the route and of the part. `draw` takes an answer, and returns after how many ms to ask again.
  constructor(name, draw, options = () => ({})) {
    this.#name = name;
    this.#draw = draw;
    this.#options = options;
  }

  run(isWanted) {
    if (isWanted === (this.#round !== null)) return;
    clearTimeout(this.#timer);
    this.#round?.abort();
    this.#round = isWanted ? new AbortController() : null;
    if (isWanted) this.#ask(this.#round.signal);
  }

  // Asks at once, and drops the answer to an earlier question.
  again() {
    if (this.#round === null) return;
    this.run(false);
    this.run(true);
  }

  async #ask(ended) {
    const {found, problem = '', isDenied = false} = await this.#fetch(ended);
    if (ended.aborted) return;
    say(`${this.#name}-problem`, problem);
    byId(`${this.#name}-part`).classList.toggle('stale', problem !== '');
    byId(`${this.#name}-part`).classList.toggle('denied', isDenied);
    const afterMs = isDenied ? DENIED_MS : problem ? AGAIN_MS : this.#draw(found);
    this.#timer = setTimeout(() => this.#ask(ended), afterMs);
  }

  async #fetch(ended) {
    const signal = AbortSignal.any([ended, AbortSignal.timeout(PATIENCE_MS)]);
    const {status, found, reason} = await get(`data/${this.#name}?${new URLSearchParams(this.#options())}`, signal);
    if (reason === undefined) return {found};
    if (status === 0) return {problem: `The gateway does not answer: ${reason}`};
    if (status === 401) return {problem: SIGNED_OUT};
    const isDenied = status === 403;
    return {problem: `${isDenied ? 'Not allowed' : 'Cannot be read'}: ${reason}`, isDenied};
  }
}
