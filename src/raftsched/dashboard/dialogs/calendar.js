// The dialog that adds a calendar, or edits its days. It leaves the calendar's time windows unchanged.

import { change } from "../api/change.js";
import { openDialog } from "../ui/dialog.js";
import { field } from "../ui/fields.js";

/** @param {string} namespace @param {Api.Calendar} [calendar] */
export function openCalendarDialog(namespace, calendar) {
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
  openDialog({ title: calendar ? `Edit ${calendar.name}` : "Add a calendar", verb: "Save", body, submit });
}
