/** The entry point of the session thread. Its name is unique, so that no file beside a bundle is mistaken for it. */

import { type MessagePort, parentPort, workerData } from "node:worker_threads";
import { Session } from "./session.js";
import { Liveness } from "./shared.js";

void new Session(workerData.settings, new Liveness(workerData.liveness), parentPort as MessagePort).serve();
