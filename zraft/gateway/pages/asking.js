// Keeps one part of the page fresh, by asking the gateway again and again.

import {addressOf, byId, say} from './elements.js';

const PATIENCE_MS = 20000;
const AGAIN_MS = 2000;
const DENIED_MS = 60000; // The leader logs each refusal.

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
    try {
      const answer = await fetch(addressOf(`data/${this.#name}?${new URLSearchParams(this.#options())}`), {signal});
      if (answer.ok) return {found: await answer.json()};
      const isOwn = answer.headers.get('Content-Type') === 'application/json'; // A proxy has pages of its own.
      const reason = (isOwn && (await answer.json()).error) || `status ${answer.status}`;
      const isDenied = answer.status === 403;
      return {problem: `${isDenied ? 'Not allowed' : 'Cannot be read'}: ${reason}`, isDenied};
    } catch (error) {
      return {problem: `The gateway does not answer: ${error.message}`};
    }
  }
}
