/** The benchmark's worker for Node.js. Its arguments are its name, the number of handlers, and the queues. */

import { json, Worker } from "raftsched";

function send(order, execution) {
  if (!order) return undefined;
  if (order.fails && execution.attempt === 1) throw new Error(`no response for customer ${order.customer}`);
  return { sent: order.customer };
}

const [name, handlers, ...queues] = process.argv.slice(2);
const worker = new Worker({ name, queues });
for (let number = 0; number < Number(handlers); number++) worker.handle(`h${number}`, json(), send);
await worker.run();
