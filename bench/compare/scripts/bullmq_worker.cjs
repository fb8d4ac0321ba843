// A BullMQ worker process. It removes finished jobs, as the BullMQ manual advises ("Auto-removal of jobs").
const { Worker } = require("bullmq");
const { recordStart } = require("./start_log.cjs");

const worker = new Worker("hot", async () => recordStart(), {
  connection: { url: process.env.BENCH_URL, maxRetriesPerRequest: null },
  concurrency: 100,
  removeOnComplete: { count: 0 },
});
worker.on("error", (error) => console.error(error));
process.on("SIGTERM", () => worker.close().then(() => process.exit(0)));
