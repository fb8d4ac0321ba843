// A graphile-worker process, with the settings from the "Performance" page of its manual.
const { run, Logger } = require("graphile-worker");
const { recordStart } = require("./start_log.cjs");

function send(order, { job }) {
  if (job.attempts > 1) return;
  recordStart();
  if (order.fails) throw new Error(`no response for customer ${order.customer}`);
}

const MIXED_TASKS = Object.fromEntries(Array.from({ length: 20 }, (_, number) => [`h${number}`, send]));

async function main() {
  const runner = await run({
    preset: {
      worker: {
        connectionString: process.env.BENCH_URL,
        concurrentJobs: 24,
        maxPoolSize: 25,
        localQueue: { size: 500 },
        completeJobBatchDelay: 0,
        failJobBatchDelay: 0,
        // The default interval would add up to 2 s to the measured time.
        pollInterval: 100,
        // Log only problems, because a log line per job would dominate the cost.
        logger: new Logger(() => (level, message) => {
          if (level === "error" || level === "warning") console.error(message);
        }),
      },
    },
    taskList: process.env.BENCH_MIXED ? MIXED_TASKS : { noop: () => recordStart() },
  });
  await runner.promise;
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
