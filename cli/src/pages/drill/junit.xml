<?xml version="1.0" encoding="UTF-8"?>
{%- set failures = 1 if verdict == "missed" else 0 %}
{%- set errors = 1 if verdict == "failed" else 0 %}
<testsuites name="muster drill" tests="1" failures="{{ failures }}" errors="{{ errors }}" time="{{ seconds }}">
  <testsuite name="{{ service }}" tests="1" failures="{{ failures }}" errors="{{ errors }}" skipped="0" time="{{ seconds }}"
    {%- if started %} timestamp="{{ started | replace(" ", "T") }}"{% endif %}>
    {%- if properties %}
    <properties>
      {%- for property in properties %}
      <property name="{{ property.name }}" value="{{ property.value }}"/>
      {%- endfor %}
    </properties>
    {%- endif %}
    <testcase classname="{{ service }}" name="{{ drill }}" time="{{ seconds }}">
      {%- if failures %}
      <failure type="threshold-missed" message="{{ problem }}">{{ problem }}</failure>
      {%- elif errors %}
      <error type="drill-failed" message="{{ problem }}">{{ problem }}</error>
      {%- endif %}
      <system-out>{% for line in lines %}{{ line }}
{% endfor %}</system-out>
    </testcase>
  </testsuite>
</testsuites>
