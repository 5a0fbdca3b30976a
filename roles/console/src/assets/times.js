// Shows and takes times in the browser's time zone. Pages and URLs have them in UTC, or with an offset.
'use strict';
/* global translate */

const MINUTE_MS = 60000;
// The absolute times that the node accepts, apart from Unix times.
const DATE_TIME = /^(\d{4})-(\d\d?)-(\d\d?)(?:[T ](\d\d?):(\d\d?)(?::(\d\d?(?:\.\d*)?))?(Z|([-+ ])(\d\d?):(\d\d?))?)?$/i;

const zone = new Intl.DateTimeFormat().resolvedOptions().timeZone;

function withZone(subject) {
  return translate('script.in_zone', { subject, zone });
}

// As in `2026-03-01 11:12:00.250`, with the offset that the zone has at that instant.
function localTime(date) {
  const shifted = new Date(date.getTime() - date.getTimezoneOffset() * MINUTE_MS);
  return shifted.toISOString().slice(0, -1).replace('T', ' ');
}

// The instant of a valid date with an optional time. Unless it has an offset, it is local or in UTC.
function parseTime(value, { isLocal }) {
  const match = DATE_TIME.exec(value.trim());
  if (!match) {
    return null;
  }
  const [year, month, day, hour, minute, seconds] = match.slice(1, 7).map(part => Number(part ?? 0));
  const [offset, sign, offsetHours = 0, offsetMinutes = 0] = match.slice(7);
  const fields = [year, month - 1, day, hour, minute, Math.floor(seconds), Math.round(seconds % 1 * 1000)];
  const utc = new Date(Date.UTC(...fields));
  // A date carries an excess over to the next field. The node reports it instead.
  const isDate = utc.getUTCFullYear() === year && utc.getUTCMonth() === month - 1;
  if (!isDate || Math.max(hour, offsetHours) > 23 || Math.max(minute, offsetMinutes) > 59 || seconds >= 60) {
    return null;
  }
  if (isLocal && !offset) {
    return new Date(...fields);
  }
  const offsetMs = (offsetHours * 60 + Number(offsetMinutes)) * MINUTE_MS;
  return new Date(utc.getTime() + (sign === '-' ? offsetMs : -offsetMs));
}

function localizeTimes(root) {
  root.querySelectorAll('[data-zoned]').forEach(label => { label.textContent = withZone(label.dataset.zoned); });
  for (const element of root.querySelectorAll('time[datetime]')) {
    const date = new Date(element.dateTime);
    if (Number.isNaN(date.getTime())) {
      continue;
    }
    const time = localTime(date);
    if (element.matches('.age')) {
      element.title = withZone(time);
    } else if (element.closest('table')?.querySelector('[data-zoned]')) {
      // The head of the table names the zone once. A narrow screen has no head.
      element.textContent = time;
      element.dataset.zone = zone;
    } else {
      element.textContent = withZone(time);
    }
  }
}

function localizeField(field) {
  const given = parseTime(field.defaultValue, { isLocal: false });
  const shown = given ? localTime(given).replace(/(:00)?\.000$/, '') : field.defaultValue;
  field.value = shown;
  field.form.addEventListener('formdata', ({ formData }) => {
    // An hour repeats when daylight saving time ends, so an unchanged field keeps its instant.
    const date = field.value === shown ? given : parseTime(field.value, { isLocal: true });
    if (date) {
      formData.set(field.name, date.toISOString());
    }
  });
}

localizeTimes(document);
document.querySelectorAll('input[data-time]').forEach(localizeField);
