// Adds a calendar, or changes its days. Its windows stay as they are.

import { change } from "../api/change.js";
import { ask } from "../ui/dialog.js";
import { field } from "../ui/fields.js";

/** @param {string} namespace @param {Api.Calendar} [calendar] */
export function askCalendar(namespace, calendar) {
  const form = { name: calendar?.name ?? "", dates: calendar?.dates.join("\n") ?? "" };
  const body = () => [
    !calendar &&
      field("Name", form, "name", { required: true, hint: "An existing calendar of this name is replaced." }),
    field("Days", form, "dates", { rows: 10, hint: "One day a line, such as 2027-12-25." }),
  ];
  const submit = () =>
    change("PUT /api/calendars/{name}", {
      namespace,
      name: form.name,
      dates: form.dates.match(/[^\s,]+/g) ?? [],
      windows: calendar?.windows,
    });
  ask({ title: calendar ? `Edit ${calendar.name}` : "Add a calendar", verb: "Save", body, submit });
}
