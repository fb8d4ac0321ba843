// node graphile_create.cjs JOBS DUE_MS creates graphile-worker jobs that are due at one instant, in batches.
const fs = require("fs");
const { makeWorkerUtils, Logger } = require("graphile-worker");

const BATCH = 5000;
const LATER_MS = 30 * 60 * 1000;

function plainJobs(count, dueMs) {
  return Array(count).fill({ identifier: "noop", payload: {}, runAt: new Date(dueMs) });
}

// Approximates the mixed workload. Priorities are negated, because graphile-worker runs lower numbers first.
function mixedJobs(file, dueMs) {
  return fs.readFileSync(file, "utf8").trimEnd().split("\n").map((line) => {
    const [identifier, jobKey, priority, payload, isDue] = JSON.parse(line);
    const runAt = new Date(dueMs + (isDue ? 0 : LATER_MS));
    return { identifier, jobKey, priority: -priority, payload, maxAttempts: 5, runAt };
  });
}

async function main() {
  const [count, dueMs] = process.argv.slice(2).map(Number);
  const utils = await makeWorkerUtils({
    connectionString: process.env.BENCH_URL,
    logger: new Logger(() => () => {}),
  });
  await utils.migrate();
  const jobs = process.env.BENCH_MIXED ? mixedJobs(process.env.BENCH_MIXED, dueMs) : plainJobs(count, dueMs);
  for (let first = 0; first < jobs.length; first += BATCH) {
    await utils.addJobs(jobs.slice(first, first + BATCH));
  }
  await utils.release();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
