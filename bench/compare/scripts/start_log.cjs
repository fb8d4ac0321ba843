// Records the time of each handler call in a per-process file, as a double of milliseconds since the epoch.
const fs = require("fs");
const path = require("path");

const file = path.join(process.env.BENCH_STARTS, `${process.pid}.starts`);
let starts = [];

function flush() {
  if (starts.length) {
    const noted = Float64Array.from(starts);
    starts = [];
    fs.appendFileSync(file, Buffer.from(noted.buffer));
  }
}

exports.recordStart = () => {
  starts.push(performance.timeOrigin + performance.now());
};
setInterval(flush, 50).unref();
process.on("exit", flush);
